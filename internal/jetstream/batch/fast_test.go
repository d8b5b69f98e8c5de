package batch

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/api"
)

// Idle batches are dropped, which frees their slots.
func TestFastBatchesGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var total atomic.Int64
		said := ""
		f := &Fast{stream: "S", total: &total, send: func(_, doc []byte) { said = string(doc) }}
		take := func(id string, seq, op int) string {
			t.Helper()
			m := NewMessage(fmt.Appendf(nil, "i.%s.10.ok.%d.%d.$FI", id, seq, op))
			if !m.Parse() {
				t.Fatalf("%s is not understood", m.Reply)
			}
			_, store, refused := f.Take(m, time.Now())
			if refused != nil {
				return refused.Description
			}
			if store {
				m.stored = 1
				f.Settle(m)
			}
			return ""
		}
		for i := range maxFastBatches {
			if refused := take(fmt.Sprint(i), 1, Start); refused != "" {
				t.Fatal(refused)
			}
		}
		if refused := take("more", 1, Start); refused != api.ErrBatchPublishTooManyInflight.Description {
			t.Errorf("one too many: %q", refused)
		}
		if take("5", 2, Commit); said != `{"stream":"S","seq":1,"batch":"5","count":2}` {
			t.Error(said)
		}
		if refused := take("more", 1, Start); refused != "" {
			t.Errorf("in the place of another: %s", refused)
		}
		time.Sleep(batchTimeout * 2 / 3)
		take("7", 2, fastPing)
		time.Sleep(batchTimeout * 2 / 3)
		synctest.Wait()
		if n := total.Load(); n != 1 {
			t.Errorf("%d batches are left, want the one that goes on", n)
		}
		if refused := take("8", 2, Append); refused != api.ErrBatchPublishUnknownBatchID.Description {
			t.Errorf("a message of one that is forgotten: %q", refused)
		}
		time.Sleep(3 * batchTimeout)
		synctest.Wait()
		if n := total.Load(); n != 0 || f.reaper.running {
			t.Errorf("%d batches are left", n)
		}
	})
}
