package origin

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"petiole/internal/jetstream/api"
)

type unreachable struct{ Provider }

func (unreachable) Open(context.Context, *Request) (Feed, error) { return nil, errNoResponders }

// Streams start before the API is served. A copy of a local stream must not report that as a failure.
func TestOpenWaitsForTheAPI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		feeds := Feeds{Consumer: unreachable{}, Serving: make(chan struct{})}
		opened := make(chan error, 1)
		go func() {
			_, err := feeds.Open(t.Context(), &Request{Config: &api.StreamConfig{}})
			opened <- err
		}()
		synctest.Wait()
		if len(opened) > 0 {
			t.Fatal("the origin was asked before the API was served")
		}
		close(feeds.Serving)
		if err := <-opened; !errors.Is(err, errNoResponders) {
			t.Fatalf("Open returns %v, want the provider's error", err)
		}
	})
}
