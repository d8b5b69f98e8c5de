package sites

import (
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub"
	"petiole/internal/fleet/invite"
	"petiole/node"
	"petiole/node/uplink"
	"petiole/test/scenario"
)

// The former leader still tries to join while the next one does, and must forget its failure.
func TestJoinByVariableThroughAChangeOfLeader(t *testing.T) {
	run(t, func(w *world) {
		token, err := w.office.Invite("leeds", exporting("SALES"))
		w.Must("invite", err)
		s := &shop{w, w.Hubs("", "a", "b", "c")}
		w.Await("add SALES", func() error {
			return errorOf(w.js(s.nodes[0]).AddStream(&nats.StreamConfig{Name: "SALES", Subjects: []string{"pos.>"}, Replicas: 3}))
		})
		w.sell(s.nodes[0], 3)
		w.Cut(w.office, s.nodes...)
		w.T.Setenv(uplink.JoinVariable, token)
		byName := map[string]*scenario.Machine{}
		for _, n := range s.nodes {
			w.restartAsProcess(n)
			byName[n.Name] = n
		}
		time.Sleep(80 * time.Second) // the second attempt has begun
		former := byName[s.nodes[0].Node().Cluster().Meta().Leader]
		w.wantCheck(former, "cannot join by "+uplink.JoinVariable)
		delete(byName, former.Name)
		for _, n := range byName {
			w.Cut(former, n)
		}
		time.Sleep(15 * time.Second)
		w.Net.Heal()
		w.wantSales()
		time.Sleep(2 * time.Minute) // all attempts have ended
		w.sell(former, 3)
		w.wantSales()
		w.wantLedger(6, 0, 0)
		for _, n := range append(s.nodes, w.office) {
			w.wantCheck(n, "[]")
		}
	})
}

// A hub may share a file of environment variables with one of its edges.
func TestOwnTokenInTheVariable(t *testing.T) {
	run(t, func(w *world) {
		token, err := w.office.Invite("leeds", exporting("SALES"))
		w.Must("invite", err)
		forgotten, err := invite.Parse(token)
		w.Must("parse", err)
		forgotten.Secret = invite.NewSecret()
		for _, token := range []string{token, forgotten.String()} {
			w.T.Setenv(uplink.JoinVariable, token)
			w.restartAsProcess(w.office)
			time.Sleep(5 * time.Minute)
			w.wantCheck(w.office, "[]")
		}
	})
}

// restartAsProcess restarts a hub, and runs the hook that only [node.Serve] would.
func (w *world) restartAsProcess(m *scenario.Machine) {
	var serve func(context.Context)
	p := hub.Program()
	p.Hooks = func(n *node.Node) node.Hooks {
		h := hub.Program().Hooks(n)
		serve = h.Run
		return h
	}
	m.Stop()
	m.SetProgram(p)
	m.Start()
	go serve(w.T.Context())
}
