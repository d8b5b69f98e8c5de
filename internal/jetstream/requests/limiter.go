package requests

import "sync"

// MaxResponses is how many answers of many messages a client gets at a time.
const MaxResponses = 16

// MaxAdmitted is how many more of them may wait for their turn. Large requests count for more.
const MaxAdmitted = 1024

// weight is how much a request of that size counts against MaxAdmitted.
func weight(size int) int { return 1 + size/(8<<10) }

// Client identifies a client in a cluster.
type Client struct {
	Server string // "" for this one
	ID     uint64
}

// ResponseLimiter counts the answers of many messages that are under way to each client.
type ResponseLimiter struct {
	mu       sync.Mutex
	ended    sync.Cond // L is mu
	active   map[Client]int
	admitted map[Client]int // not begun yet
}

// NewResponseLimiter returns a count of none.
func NewResponseLimiter() *ResponseLimiter {
	a := &ResponseLimiter{active: map[Client]int{}, admitted: map[Client]int{}}
	a.ended.L = &a.mu
	return a
}

// Admit reports whether one more answer to a client may wait in Begin. octets is the size of its
// request.
func (a *ResponseLimiter) Admit(client Client, size int) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.admitted[client] >= MaxAdmitted {
		return false
	}
	a.admitted[client] += weight(size)
	return true
}

// Begin counts one more answer to a client. It waits while there are MaxAnswers.
func (a *ResponseLimiter) Begin(client Client, size int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.active[client] >= MaxResponses {
		a.ended.Wait()
	}
	a.active[client]++
	if a.admitted[client] -= weight(size); a.admitted[client] <= 0 {
		delete(a.admitted, client)
	}
}

// End says that an answer to a client has ended.
func (a *ResponseLimiter) End(client Client) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.active[client]--; a.active[client] == 0 {
		delete(a.active, client)
	}
	a.ended.Broadcast()
}

// Clients returns how many clients get answers now.
func (a *ResponseLimiter) Clients() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.active)
}
