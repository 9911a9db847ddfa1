// This file records whether a task is to blame for a request.
//
// Traefik's metrics have only the status, which is the same for a failed task and for a malformed
// request. recordOutcome observes the connection to the task, and changes neither request nor
// response. The agent's outcome.rs reads its result from the metrics.
//
// Traefik's interpreter, Yaegi, passes wrong arguments to a function with an unnamed parameter, and
// skips a deferred call of a method of this package. So test each change with the case `blame` of
// integration/suites/docker/https/test.

package swarm

import (
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"time"
)

const (
	// The task has answered, so the status decides.
	answered = ""
	// The task has not answered a request that it had to answer.
	failed = "failed"
	// The client may have caused an error.
	excused = "excused"

	// A task may give up on a request that takes longer to arrive.
	maxSendTime = time.Second
	// A client that leaves earlier has not waited for the task.
	minWait = 2500 * time.Millisecond
)

func recordOutcome(next http.Handler, config *Config) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e := &exchange{began: time.Now()}
		next.ServeHTTP(w, r.WithContext(httptrace.WithClientTrace(r.Context(), e.trace())))
		e.lock.Lock()
		outcome := e.outcome(w, r, config)
		e.lock.Unlock()
		r.Header.Set(config.Header, outcome)
	})
}

// exchange has the progress of a request. Traefik reports it from several goroutines.
type exchange struct {
	lock  sync.Mutex
	began time.Time
	// The remaining fields describe the last attempt.
	dialed    bool
	connected time.Time
	sent      time.Time
	hasAnswer bool
}

func (e *exchange) trace() *httptrace.ClientTrace {
	return &httptrace.ClientTrace{
		GetConn: func(address string) {
			e.lock.Lock()
			e.dialed = true
			e.connected = time.Time{}
			e.sent = time.Time{}
			e.hasAnswer = false
			e.lock.Unlock()
		},
		GotConn: func(info httptrace.GotConnInfo) {
			e.lock.Lock()
			e.connected = time.Now()
			e.lock.Unlock()
		},
		WroteRequest: func(info httptrace.WroteRequestInfo) {
			e.lock.Lock()
			if info.Err == nil {
				e.sent = time.Now()
			}
			e.lock.Unlock()
		},
		GotFirstResponseByte: func() {
			e.lock.Lock()
			e.hasAnswer = true
			e.lock.Unlock()
		},
	}
}

func (e *exchange) outcome(w http.ResponseWriter, r *http.Request, config *Config) string {
	if !e.dialed {
		// Traefik has refused to send the request.
		return excused
	}
	if e.connected.IsZero() {
		return unanswered(r, e.began)
	}
	if config.GRPC {
		return grpcOutcome(w.Header())
	}
	if e.sent.IsZero() || e.sent.Sub(e.connected) > maxSendTime || isUnusual(r) {
		return excused
	}
	if e.hasAnswer {
		return answered
	}
	// A task may refuse a chunked body and close the connection. If Traefik then fails to write the
	// last chunk, it drops the task's answer, although it has reported the request as written.
	if r.ContentLength < 0 || isStream(r) {
		return excused
	}
	return unanswered(r, e.sent)
}

func unanswered(r *http.Request, waitsSince time.Time) string {
	if r.Context().Err() != nil && time.Since(waitsSince) < minWait {
		return excused
	}
	return failed
}

// A client can send a gRPC call to a task that has no gRPC server. Malformed calls make healthy
// servers answer UNKNOWN, INTERNAL, UNIMPLEMENTED or DEADLINE_EXCEEDED.
func grpcOutcome(response http.Header) string {
	const unavailable = "14"
	const dataLoss = "15"
	status := response.Get("Grpc-Status")
	if status == "" {
		status = response.Get(http.TrailerPrefix + "Grpc-Status")
	}
	switch status {
	case "":
		return excused
	case unavailable, dataLoss:
		return failed
	}
	return answered
}

// Healthy servers react to these requests in any way, for example by closing the connection.
func isUnusual(r *http.Request) bool {
	switch r.Method {
	case "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS":
		upgrade := strings.ToLower(r.Header.Get("Upgrade"))
		// HTTP/2 allows a space in the query, which breaks the request line of HTTP/1.
		return (upgrade != "" && upgrade != "websocket") || strings.Contains(r.URL.RawQuery, " ")
	}
	return true
}

// Healthy servers ignore a WebSocket at an unknown path, and may send no headers before an event.
func isStream(r *http.Request) bool {
	wantsEvents := r.Method == "GET" && strings.Contains(r.Header.Get("Accept"), "text/event-stream")
	return wantsEvents || r.Header.Get("Upgrade") != ""
}
