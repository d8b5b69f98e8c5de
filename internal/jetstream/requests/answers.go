package requests

import "sync"

// MaxAnswers is how many answers of many messages a client gets at a time.
const MaxAnswers = 16

// MaxAdmitted is how many more of them may wait for their turn. Large requests count for more.
const MaxAdmitted = 1024

// weight is how much a request of that size counts against MaxAdmitted.
func weight(octets int) int { return 1 + octets/(8<<10) }

// Client identifies a client in a cluster.
type Client struct {
	Server string // "" for this one
	ID     uint64
}

// Answers counts the answers of many messages that are under way to each client.
type Answers struct {
	mu       sync.Mutex
	ended    sync.Cond // L is mu
	under    map[Client]int
	admitted map[Client]int // not begun yet
}

// NewAnswers returns a count of none.
func NewAnswers() *Answers {
	a := &Answers{under: map[Client]int{}, admitted: map[Client]int{}}
	a.ended.L = &a.mu
	return a
}

// Admit reports whether one more answer to a client may wait in Begin. octets is the size of its
// request.
func (a *Answers) Admit(client Client, octets int) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.admitted[client] >= MaxAdmitted {
		return false
	}
	a.admitted[client] += weight(octets)
	return true
}

// Begin counts one more answer to a client. It waits while there are MaxAnswers.
func (a *Answers) Begin(client Client, octets int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.under[client] >= MaxAnswers {
		a.ended.Wait()
	}
	a.under[client]++
	if a.admitted[client] -= weight(octets); a.admitted[client] <= 0 {
		delete(a.admitted, client)
	}
}

// End says that an answer to a client has ended.
func (a *Answers) End(client Client) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.under[client]--; a.under[client] == 0 {
		delete(a.under, client)
	}
	a.ended.Broadcast()
}

// Clients returns how many clients get answers now.
func (a *Answers) Clients() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.under)
}
