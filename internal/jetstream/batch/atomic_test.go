package batch

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// batchClient adds messages to atomic batches of streams without a server.
type batchClient struct {
	mu        sync.Mutex
	abandoned []string
}

// gaveUp returns the batches that have been reported as abandoned.
func (c *batchClient) gaveUp() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.abandoned)
}

func (c *batchClient) stream(total *Totals) *Atomic {
	return &Atomic{total: total, room: func(int) *api.Error { return nil }, abandoned: func(id, reason string) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.abandoned = append(c.abandoned, id+" "+reason)
	}}
}

func (c *batchClient) add(a *Atomic, id string, seq, bytes int, more ...string) (msgs int, refused *api.Error) {
	h := fmt.Sprintf("NATS/1.0\r\nNats-Batch-Sequence: %d\r\n%s\r\n", seq, strings.Join(more, "\r\n"))
	list, refused := a.Take(id, &command.Publish{Subject: "s", Header: []byte(h), Data: make([]byte, bytes)})
	return len(list), refused
}

// A batch that is never committed is eventually freed.
func TestBatchesGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := new(batchClient)
		var total Totals
		a := c.stream(&total)
		add := func(id string, seq int) {
			t.Helper()
			if _, refused := c.add(a, id, seq, 1000); refused != nil {
				t.Fatal(refused)
			}
		}
		reaping := func() bool {
			a.mu.Lock()
			defer a.mu.Unlock()
			return a.reaper.running
		}
		add("left", 1)
		time.Sleep(batchTimeout / 2)
		add("goes-on", 1)
		time.Sleep(batchTimeout * 2 / 3)
		synctest.Wait()
		add("goes-on", 2)
		if !slices.Equal(c.gaveUp(), []string{"left timeout"}) {
			t.Errorf("given up: %q", c.gaveUp())
		}
		time.Sleep(batchTimeout)
		synctest.Wait()
		if n, bytes := total.batches.Load(), total.bytes.Load(); n != 0 || bytes != 0 || reaping() || len(c.gaveUp()) != 2 {
			t.Errorf("%d batches of %d bytes are left", n, bytes)
		}
		add("again", 1)
		if !reaping() {
			t.Error("nobody looks after the next one")
		}
		time.Sleep(2 * batchTimeout)
	})
}

// The batches of all streams share one memory budget. The batch that exceeds it gets an error, at
// the latest with its commit, and the other batches continue.
func TestBatchesShareTheirRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const streams, size = 8, 1 << 20
		c := new(batchClient)
		var total Totals
		refused := 0
		list := make([]*Atomic, streams)
		for i := range list {
			list[i] = c.stream(&total)
		}
		for seq := 1; seq <= 60; seq++ {
			for i, a := range list {
				if _, no := c.add(a, fmt.Sprint(i), seq, size); no != nil && no != api.ErrAtomicPublishTooManyInflight {
					t.Fatal(no)
				}
				if bytes := total.bytes.Load(); bytes > maxBatchedBytes {
					t.Fatalf("%d bytes in memory", bytes)
				}
			}
		}
		for i, a := range list {
			msgs, no := c.add(a, fmt.Sprint(i), 61, 0, headerBatchCommit+": eob")
			switch {
			case no == api.ErrAtomicPublishTooManyInflight:
				refused++
			case no != nil || msgs != 60:
				t.Errorf("stream %d: %d messages, %v", i, msgs, no)
			}
		}
		if refused != streams-1 || len(c.gaveUp()) != refused {
			t.Errorf("%d of %d batches are refused, given up are %q", refused, streams, c.gaveUp())
		}
		if _, no := c.add(list[0], "0", 1, size, headerBatchCommit+": 1"); no != nil {
			t.Errorf("when there is room again: %v", no)
		}
		if n, bytes := total.batches.Load(), total.bytes.Load(); n != 0 || bytes != 0 {
			t.Errorf("%d batches of %d bytes are left", n, bytes)
		}
		time.Sleep(batchTimeout)
	})
}
