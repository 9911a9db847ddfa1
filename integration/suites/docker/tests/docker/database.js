// A database for a test suite, by Testcontainers for Node.js. Prints `ok` at the end.

const net = require("net");
const { GenericContainer } = require("testcontainers");

async function main() {
  const redis = await new GenericContainer("redis:7")
    .withExposedPorts(6379)
    .withCopyContentToContainer([{ content: "hello", target: "/tmp/note" }])
    .start();
  const { output } = await redis.exec(["cat", "/tmp/note"]);
  if (output !== "hello") throw new Error(`the copied file has ${output}`);
  const socket = net.connect(redis.getMappedPort(6379), redis.getHost());
  socket.write("SET a 1\r\nGET a\r\n");
  let answer = "";
  for await (const piece of socket) {
    answer += piece;
    if (answer.endsWith("$1\r\n1\r\n")) break;
  }
  await redis.stop();
  console.log("ok");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
