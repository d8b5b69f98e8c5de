package absent

import (
	"cmp"
	"encoding/json"
	"sync/atomic"
	"time"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/sync/live/traffic"
)

// Watch notes when a clustered site last had an acknowledged MQTT message for head office. No [Counter] runs
// between two link leaders, so the next one asks its Watch. Only one goroutine may call its methods.
type Watch struct {
	saved string
	leaf  *broker.AbsentLeaf // may be nil
	last  atomic.Pointer[time.Time]
}

// Follow subscribes to the subjects that a Counter has saved in meta.
func (w *Watch) Follow(b *broker.Server, meta traffic.Meta) error {
	return meta.ForEach(traffic.MetaBucket, interestKey, func(_ string, doc []byte) error {
		if string(doc) == w.saved {
			return nil
		}
		var peer Record
		if err := json.Unmarshal(doc, &peer); err != nil {
			return err
		}
		leaf := b.Account().Named(cmp.Or(peer.Account, accounts.Global)).NewAbsentLeaf(false, func(*broker.Msg, bool) { w.last.Store(new(time.Now())) })
		for _, in := range peer.Entries {
			for _, item := range in.Items {
				item.Queue = "" // it must take no message from a group
				leaf.Subscribe(item)
			}
		}
		w.Stop()
		w.saved, w.leaf = string(doc), leaf
		return nil
	})
}

// SawSince reports whether a message has come at t or later.
func (w *Watch) SawSince(t time.Time) bool {
	last := w.last.Load()
	return last != nil && !last.Before(t)
}

// Stop ends the subscriptions, until the next call of Follow.
func (w *Watch) Stop() {
	if w.leaf != nil {
		w.leaf.Close()
	}
	w.saved, w.leaf = "", nil
}
