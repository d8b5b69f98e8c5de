package link

import (
	"testing"
	"testing/synctest"

	"petiole/sync/frame"
)

// An export with a prefix judges the hub by its welcome, and not before.
func TestMarksWaitForTheWelcome(t *testing.T) {
	for _, welcome := range []frame.Welcome{{Features: frame.FeatureMark}, {}} {
		synctest.Test(t, func(t *testing.T) {
			s := &session{ctx: t.Context(), ready: make(chan struct{})}
			x := &exporter{conf: Export{Prefix: "shop"}}
			verdict := make(chan error, 1)
			go func() { verdict <- x.checkMarks(s) }()
			synctest.Wait()
			s.welcome = welcome
			close(s.ready)
			if err := <-verdict; (err == nil) != (welcome.Features != 0) {
				t.Errorf("features %v: %v", welcome.Features, err)
			}
		})
	}
}
