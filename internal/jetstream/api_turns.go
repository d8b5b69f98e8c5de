package jetstream

import (
	"sync"

	"petiole/internal/jetstream/tenant"
)

// turns makes requests with the same subject run in the order of their arrival, although each has a
// goroutine of its own. The zero value is ready to use.
type turns struct {
	mu   sync.Mutex
	last map[turnKey]chan struct{} // closed when the newest request with this key has been served
}

type turnKey struct {
	acc     *tenant.Account
	subject string
}

// take gives r the next turn. The caller must call the returned function exactly once. That function
// waits for the earlier requests, and then serves r with the handler.
func (t *turns) take(r *request) func(handler) (any, error) {
	key, done := turnKey{r.acc, r.subject}, make(chan struct{})
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last == nil {
		t.last = map[turnKey]chan struct{}{}
	}
	previous := t.last[key]
	t.last[key] = done
	return func(serve handler) (any, error) {
		defer t.end(key, done)
		if previous != nil {
			<-previous
		}
		return serve(r)
	}
}

func (t *turns) end(key turnKey, done chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(done)
	if t.last[key] == done {
		delete(t.last, key)
	}
}
