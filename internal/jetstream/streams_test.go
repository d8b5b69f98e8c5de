package jetstream

import (
	"testing"
	"time"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
)

// A request finds a stream that is just coming back from a repair.
func TestFoundWhileRestored(t *testing.T) {
	d := &repair.Stream{Record: &catalog.Record{Account: "A", Name: "S"}}
	s := &Stream{replica: &replica.Replica{ID: d.ID()}}
	s.service.Store(&service.Service{})
	set := newStreamSet(&repair.Offline{})
	set.offline.Add(d)
	var err error
	answered := make(chan struct{})
	d.AtEnd(func() { // this callback runs just after the stream has been removed from the set of offline streams
		go func() {
			defer close(answered)
			_, _, err = set.serving("A", "S")
		}()
		select {
		case <-answered:
		case <-time.After(50 * time.Millisecond): // do not wait long: the request is allowed to block until the stream is online
		}
	})
	set.restore(d, s)
	if <-answered; err != nil {
		t.Error(err)
	}
}
