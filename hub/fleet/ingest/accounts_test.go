package ingest_test

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petiole/hub/fleet/ingest"
	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/frame"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

// tenants enables JetStream for a node's accounts A and B.
func tenants(o *engine.Options) { o.Accounts = map[string]engine.AccountLimits{"A": {}, "B": {}} }

// startTenantsHub starts a hub. users maps each edge user to the account that it writes to.
func startTenantsHub(t *testing.T, n *node, users map[string]string) *hub {
	t.Helper()
	c := link.HubConfig{Listen: "127.0.0.1:0", Name: "hub", TLS: auth.ServerTLS{Dir: n.dir}, Timing: timing}
	for name, account := range users {
		c.Users = append(c.Users, auth.User{Name: name, Password: "pw", Account: account, Streams: []string{"*"}})
	}
	l, err := link.NewHub(link.HubOptions{
		Config: c, Transport: network, Targets: ingest.New(ingest.Options{Engine: n.engine}),
		Admit: func(id *auth.Identity) error {
			if id.Account == "" || n.engine.Serves(id.Account) {
				return nil
			}
			return &frame.Error{Code: frame.CodeDenied, Text: "account " + id.Account + " has no JetStream"}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return &hub{node: n, link: l}
}

// startUser starts an edge that logs in as user.
func startUser(t testing.TB, n *node, h *hub, user string, exports ...transfer.Export) *link.Edge {
	t.Helper()
	device, err := auth.LoadDevice(n.dir, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	sources := export.Engine(n.engine)
	var choices []export.SubjectExport
	for _, x := range exports {
		if c, ok := x.BySubject(); ok {
			choices = append(choices, c)
			sources = export.SubjectSources(n.engine, choices, func(_, _, _ string) bool { return false })
		}
	}
	e, err := link.NewEdge(link.EdgeOptions{
		Transport: network,
		Device:    device, Sources: sources, States: export.Meta(n.engine.Meta()),
		Config: link.EdgeConfig{
			URLs: []string{"quic://" + h.link.Addr().String()}, Auth: auth.Login{User: user, Password: "pw"},
			TLS: auth.ClientTLS{Pinned: h.link.Fingerprint()}, Exports: exports, Timing: timing,
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	e.Start()
	t.Cleanup(func() { e.Close() })
	return e
}

// fill adds messages to the account's stream READINGS. Each holds the account's name and its
// number.
func fill(t *testing.T, n *node, account string, more int) {
	t.Helper()
	s, err := n.engine.EnsureStreamOf(account, api.StreamConfig{Name: "READINGS", Subjects: []string{"readings"}})
	if err != nil {
		t.Fatal(err)
	}
	before := s.DurableState().Last
	for i := range more {
		n.broker.Account().Named(account).Publish("readings", "", nil, binary.BigEndian.AppendUint64([]byte(account), before+uint64(i)+1))
	}
	testwait.Until(t, "published", func() bool { return s.DurableState().Last == before+uint64(more) })
}

// checkFilled verifies that the hub's stream holds the messages 1 to n that the helper fill has
// published at the edge. The argument from names the edge's account.
func checkFilled(t *testing.T, h *hub, account, name, from string, n int) {
	t.Helper()
	testwait.Until(t, account+"/"+name+" to have all", func() bool {
		s, ok := h.engine.StreamOf(account, name)
		return ok && s.DurableState().Last >= uint64(n)
	})
	s, _ := h.engine.StreamOf(account, name)
	next := uint64(1)
	if err := s.Range(1, func(m storage.Message) bool {
		if want := binary.BigEndian.AppendUint64([]byte(from), next); string(m.Data) != string(want) {
			t.Fatalf("message %d of %s/%s is %q, want %q", m.Seq, account, name, m.Data, want)
		}
		next++
		return true
	}); err != nil || next != uint64(n)+1 {
		t.Fatalf("%s/%s holds %d messages, want %d (%v)", account, name, next-1, n, err)
	}
}

// Streams with the same name in different accounts are independent, at edges and at the hub.
func TestStreamsOfOneName(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		h := startTenantsHub(t, startNode(t, filepath.Join(dir, "hub"), tenants), map[string]string{"a": "A", "b": "B", "g": ""})
		one, two := startNode(t, filepath.Join(dir, "one"), tenants), startNode(t, filepath.Join(dir, "two"), tenants)
		for i, account := range []string{"$G", "A", "B"} {
			fill(t, one, account, 100*(i+1))
		}
		fill(t, two, "A", 50)
		startUser(t, one, h, "a", transfer.Export{Stream: "READINGS"}, transfer.Export{Account: "A", Stream: "READINGS", To: "OF_A"}, transfer.Export{Account: "B", Stream: "READINGS", To: "OF_B"})
		startUser(t, two, h, "b", transfer.Export{Account: "A", Stream: "READINGS"})
		checkFilled(t, h, "A", "READINGS", "$G", 100)
		checkFilled(t, h, "A", "OF_A", "A", 200)
		checkFilled(t, h, "A", "OF_B", "B", 300)
		checkFilled(t, h, "B", "READINGS", "A", 50)
		if n := len(h.engine.Streams()); n != 4 {
			t.Errorf("the hub has %d streams", n)
		}
	})
}

// An edge's login is moved to another account at the hub, and the edge exports there from the
// beginning. When the login moves back, the export resumes at its old position.
func TestLoginMovesToAnotherAccount(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		n, edge := startNode(t, filepath.Join(dir, "hub"), tenants), startNode(t, filepath.Join(dir, "edge"))
		total := 0
		for _, account := range []string{"A", "B", "A", "", "B"} {
			h := startTenantsHub(t, n, map[string]string{"plant": account})
			e := startUser(t, edge, h, "plant", transfer.Export{Stream: "READINGS"})
			fill(t, edge, "$G", 100)
			total += 100
			if account == "" {
				account = "$G"
			}
			checkFilled(t, h, account, "READINGS", "$G", total)
			if err := e.Close(); err != nil {
				t.Error(err)
			}
			h.link.Close()
		}
	})
}

// What an edge has delivered stays in its former account, so it is no loss in the next.
func TestAnotherAccountIsNoLoss(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		n, edge := startNode(t, filepath.Join(dir, "hub"), tenants), startNode(t, filepath.Join(dir, "edge"))
		for i, step := range []struct {
			account string
			lost    uint64
		}{{"A", 0}, {"B", 0}, {"B", 100}} {
			if step.lost > 0 {
				st, _ := n.engine.StreamOf(step.account, "READINGS")
				must(t, st.Delete())
			}
			h := startTenantsHub(t, n, map[string]string{"plant": step.account})
			fill(t, edge, "$G", 100)
			e := startUser(t, edge, h, "plant", transfer.Export{Stream: "READINGS"})
			testwait.Until(t, "acknowledged", through(e, uint64(100*(i+1))))
			if x := e.Status().Exports[0]; x.Lost() != step.lost || x.Ledger.Stored != 100 || x.Ledger.Acknowledged() != 100+step.lost {
				t.Errorf("step %d: %+v", i, x.Ledger)
			}
			readings, err := connect(t, edge).Stream(t.Context(), "READINGS")
			must(t, err)
			must(t, readings.Purge(t.Context()))
			must(t, e.Close())
			h.link.Close()
		}
	})
}

// Removing the hub's account while an edge is sending its backlog disconnects the edge. The edge
// reports why, keeps its messages, and resumes when the account is back.
func TestAccountRemovedMeanwhile(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		n, edge := startNode(t, filepath.Join(dir, "hub"), tenants), startNode(t, filepath.Join(dir, "edge"))
		h := startTenantsHub(t, n, map[string]string{"plant": "A"})
		const all = 30_000
		fill(t, edge, "$G", all)
		e := startUser(t, edge, h, "plant", transfer.Export{Stream: "READINGS"})
		for range 3 {
			had := e.Status().Exports[0].Through
			testwait.Until(t, "replaying", func() bool { return e.Status().Exports[0].Through > had || had == all })
			n.engine.SetAccounts(nil)
			h.link.Review()
			testwait.Until(t, "the reason", func() bool {
				st := e.Status()
				return !st.Connected && strings.Contains(st.LastError, "account A has no JetStream")
			})
			testwait.Until(t, "the hub to see it go", func() bool { return len(h.link.Status().Edges) == 0 })
			n.engine.SetAccounts(map[string]engine.AccountLimits{"A": {}})
		}
		checkFilled(t, h, "A", "READINGS", "$G", all)
	})
}

// An account at the hub that is nearly at its storage limit accepts the exported messages that fit.
// The edge reports the limit, and sends the rest when there is space.
func TestAccountIsFull(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		n, edge := startNode(t, filepath.Join(dir, "hub"), tenants), startNode(t, filepath.Join(dir, "edge"))
		const limit = 40_000
		n.engine.SetAccounts(map[string]engine.AccountLimits{"A": {MaxStore: limit, MaxStreams: 1}, "B": {}})
		h := startTenantsHub(t, n, map[string]string{"plant": "A", "office": "B"})
		const all = 5000
		fill(t, edge, "$G", all)
		e := startUser(t, edge, h, "plant", transfer.Export{Stream: "READINGS"})
		testwait.Until(t, "the cause in the status", func() bool {
			return strings.Contains(e.Status().Exports[0].LastError, `"A/READINGS" of the hub accepts no messages, its account has reached its storage limit`)
		})
		if s, ok := n.engine.StreamOf("A", "READINGS"); ok && s.DurableState().Bytes > limit {
			t.Errorf("the account has %d bytes", s.DurableState().Bytes)
		}
		n.engine.SetAccounts(map[string]engine.AccountLimits{"A": {MaxStreams: 1}, "B": {}})
		checkFilled(t, h, "A", "READINGS", "$G", all)
		if err := e.Close(); err != nil {
			t.Error(err)
		}
		e = startUser(t, edge, h, "plant", transfer.Export{Stream: "READINGS", To: "SECOND"})
		testwait.Until(t, "the cause in the status", func() bool {
			return strings.Contains(e.Status().Exports[0].LastError, "raise the account's max_streams")
		})
	})
}

// Exports that write at the same time do not each take the account's last room.
func TestExportsShareTheAccountsRoom(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		n, edge := startNode(t, filepath.Join(dir, "hub"), tenants), startNode(t, filepath.Join(dir, "edge"))
		const limit = 100_000
		n.engine.SetAccounts(map[string]engine.AccountLimits{"A": {MaxStore: limit}})
		h := startTenantsHub(t, n, map[string]string{"plant": "A"})
		fill(t, edge, "$G", 5000)
		var exports []transfer.Export
		for i := range 20 {
			exports = append(exports, transfer.Export{Stream: "READINGS", To: fmt.Sprint("R", i)})
		}
		e := startUser(t, edge, h, "plant", exports...)
		testwait.Until(t, "all exports are refused", func() bool {
			return !slices.ContainsFunc(e.Status().Exports, func(x transfer.ExportStatus) bool { return x.LastError == "" })
		})
		if used := n.engine.Usage("A").Store; used > limit {
			t.Errorf("the account has %d bytes", used)
		}
	})
}

// A stream at the hub whose size limit equals its account's limit discards old messages for newly
// exported ones.
func TestStreamAsLargeAsItsAccount(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		n, edge := startNode(t, filepath.Join(dir, "hub"), tenants), startNode(t, filepath.Join(dir, "edge"))
		const limit = 20_000
		n.engine.SetAccounts(map[string]engine.AccountLimits{"A": {MaxStore: limit}})
		s, err := n.engine.EnsureStreamOf("A", api.StreamConfig{Name: "READINGS", MaxBytes: limit})
		if err != nil {
			t.Fatal(err)
		}
		h := startTenantsHub(t, n, map[string]string{"plant": "A"})
		fill(t, edge, "$G", 5000)
		e := startUser(t, edge, h, "plant", transfer.Export{Stream: "READINGS"})
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 5000 })
		if st := readable(t, s).DurableState(); st.Last != 5000 || st.Bytes > limit {
			t.Errorf("%+v", st)
		}
	})
}
