displayName: Swarm
summary: Passes on what the client sent
type: middleware
import: swarm
testData: {}
