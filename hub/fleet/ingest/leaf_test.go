package ingest_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
	"petiole/sync/transfer"
)

// A message that is both exported and forwarded live reaches the hub's subscribers at once, and is
// stored at the hub only once. A live message from the hub is not stored in any stream that the
// edge exports.
func TestStoredAndLive(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		h := startTenantsHub(t, startNode(t, filepath.Join(dir, "hub")), map[string]string{"shop": ""})
		edge := startNode(t, filepath.Join(dir, "edge"))
		stored := func(n *node, name string, subjects ...string) func() uint64 {
			s, err := n.engine.EnsureStreamOf(broker.GlobalAccount, api.StreamConfig{Name: name, Subjects: subjects})
			if err != nil {
				t.Fatal(err)
			}
			return func() uint64 { return s.DurableState().Last }
		}
		named, mixed := stored(edge, "NAMED", "named"), stored(edge, "MIXED", "chosen", "local")
		all, other := stored(h.node, "ALL", "named", "chosen"), stored(h.node, "OTHER", "captured")
		own := stored(h.node, "OWN", "local", "free")
		atHub := func() uint64 { return all() + other() + own() }
		startUser(t, edge, h, "shop",
			transfer.Export{Stream: "NAMED", To: "ALL"}, transfer.Export{Subjects: []string{"chosen"}, To: "ALL"},
			transfer.Export{Subjects: []string{"captured"}, To: "OTHER"})
		synctest.Wait()

		var crossed []string
		down := h.broker.Account().NewLeaf(broker.LeafOptions{})
		defer down.Close()
		publish := func(l *broker.Leaf, m *broker.LeafMsg) broker.Verdict {
			b := l.Batch()
			defer b.Flush()
			return b.Publish(m)
		}
		up := edge.broker.Account().NewLeaf(broker.LeafOptions{Kind: broker.Uplink{}, Send: func(m *broker.LeafMsg) {
			crossed = append(crossed, fmt.Sprintf("%s %q %v", m.Subject, m.Reply, m.Exported))
			publish(down, m)
		}})
		defer up.Close()
		if _, err := up.Subscribe("*", ""); err != nil {
			t.Fatal(err)
		}
		subjects := []string{"named", "chosen", "captured", "local", "free"}
		for _, subj := range subjects {
			edge.broker.Account().Publish(subj, "in.box", nil, nil)
		}
		if want := []string{`named "" true`, `chosen "" true`, `captured "" true`, `local "" false`, `free "in.box" false`}; !slices.Equal(crossed, want) {
			t.Errorf("%q crossed, want %q", crossed, want)
		}
		testwait.Until(t, "the exports", func() bool { return atHub() >= 5 })

		for _, subj := range subjects {
			x := up.Explain(subj)
			got := publish(up, &broker.LeafMsg{Subject: []byte(subj)})
			if (got == broker.Delivered) != (subj == "local") || x.Verdict != got {
				t.Errorf("%s from the hub: %v; the dry run says %+v", subj, got, x)
			}
		}
		if x := edge.broker.Account().Explain("named"); !x.Exported || !slices.ContainsFunc(x.Receivers, func(r broker.Receiver) bool { return r.Name == "NAMED" }) {
			t.Errorf("the dry run says %+v", x)
		}
		testwait.Until(t, "the message from the hub", func() bool { return mixed() >= 3 })
		synctest.Wait()
		if named() != 1 || mixed() != 3 || atHub() != 5 {
			t.Errorf("the edge has %d and %d messages, and the hub %d; want 1, 3 and 5", named(), mixed(), atHub())
		}
	})
}
