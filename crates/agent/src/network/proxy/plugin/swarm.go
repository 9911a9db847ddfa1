// Package swarm has the middlewares that Traefik's configuration cannot express.
//
// Traefik interprets this file, so each call costs time, and a wrapped ResponseWriter would lose its
// Flush method. Traefik reads the file only when it starts: after an upgrade, a running proxy must
// still understand the new configuration.
package swarm

import (
	"context"
	"fmt"
	"net/http"
)

// Traefik's status for a request that the client gave up.
const statusClientClosed = 499

// Config selects a middleware.
type Config struct {
	Step string
	// The request header in which the step leaves its result for Traefik.
	Header string
	// Whether the requests go to the tasks as gRPC calls.
	GRPC bool
}

// CreateConfig returns the defaults.
func CreateConfig() *Config {
	return &Config{}
}

// New returns the middleware for one step.
func New(ctx context.Context, next http.Handler, config *Config, name string) (http.Handler, error) {
	switch config.Step {
	case "log-path":
		return logPath(next, config.Header), nil
	case "record-outcome":
		return recordOutcome(next, config), nil
	case "report-abort":
		return reportAbort(next), nil
	}
	return nil, fmt.Errorf("unknown step %q", config.Step)
}

// The access log reads the header after the response, so the task doesn't get it. The request must not
// be copied, because later steps leave headers for Traefik too.
func logPath(next http.Handler, header string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer r.Header.Set(header, r.URL.EscapedPath())
		next.ServeHTTP(w, r)
	})
}

// Go cancels a request when the client closes its sending side. Traefik's retry then writes no status,
// and Go would answer 200.
func reportAbort(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		headers := len(w.Header())
		next.ServeHTTP(w, r)
		// Go ignores a second status, but Traefik's counters don't. So a task's response gets none: it has
		// added a header, or has filled the empty Content-Type that Traefik starts with.
		if r.Context().Err() != nil && len(w.Header()) == headers && w.Header().Get("Content-Type") == "" {
			w.WriteHeader(statusClientClosed)
		}
	})
}
