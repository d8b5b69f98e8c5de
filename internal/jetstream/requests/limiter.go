package requests

import "sync"

// MaxResponses limits the concurrent multi-message responses per client.
const MaxResponses = 16

// MaxAdmitted limits how many requests of one client may wait because the client already has
// MaxResponses responses in progress. A large request counts as several; see weight.
const MaxAdmitted = 1024

// weight returns how much a request of the given size counts against MaxAdmitted.
func weight(size int) int { return 1 + size/(8<<10) }

// Client identifies a client in a cluster.
type Client struct {
	Server string // "" for the local server
	ID     uint64
}

// ResponseLimiter limits the number of multi-message responses in progress for each client.
type ResponseLimiter struct {
	mu       sync.Mutex
	ended    sync.Cond // uses mu as its lock
	active   map[Client]int
	admitted map[Client]int // for each client, the total weight (see weight) of its requests that wait to begin their response
}

// NewResponseLimiter returns an empty limiter.
func NewResponseLimiter() *ResponseLimiter {
	a := &ResponseLimiter{active: map[Client]int{}, admitted: map[Client]int{}}
	a.ended.L = &a.mu
	return a
}

// Admit reports whether one more request of a client may wait in Begin. size is the request's size
// in bytes.
func (a *ResponseLimiter) Admit(client Client, size int) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.admitted[client] >= MaxAdmitted {
		return false
	}
	a.admitted[client] += weight(size)
	return true
}

// Begin starts a response to a client. It blocks while the client has MaxResponses in progress.
func (a *ResponseLimiter) Begin(client Client, size int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.active[client] >= MaxResponses {
		a.ended.Wait()
	}
	a.active[client]++
	a.admitted[client] -= weight(size)
	if a.admitted[client] <= 0 {
		delete(a.admitted, client)
	}
}

// End marks a response to a client as finished.
func (a *ResponseLimiter) End(client Client) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.active[client]--
	if a.active[client] == 0 {
		delete(a.active, client)
	}
	a.ended.Broadcast()
}

// Clients returns the number of clients with a response in progress.
func (a *ResponseLimiter) Clients() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.active)
}
