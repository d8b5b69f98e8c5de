package domain

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/parttest"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

// end is the Link and the Announcer of an edge's Peer.
type end struct {
	Link
	Announcer
	leaf      *broker.Leaf
	settings  plan.Settings
	away      bool
	discarded int
}

func (e *end) Leaf() *broker.Leaf       { return e.leaf }
func (e *end) Settings() *plan.Settings { return &e.settings }
func (e *end) Away() bool               { return e.away }
func (e *end) Gone() bool               { return false }
func (e *end) DiscardDeliveries(string) { e.discarded++ }

func open(t *testing.T, s plan.Settings) (*Peer, *end) {
	b := parttest.Broker(t)
	e := &end{leaf: b.Account().NewLeaf(broker.LeafOptions{}), settings: s}
	p := (&Edge{Broker: b}).NewPeer(parttest.Session(t, io.Discard), e, e, new(traffic.CounterTree))
	p.Open(b.Account(), Replies{Key: []byte("key"), ID: broker.LinkHubID, PeerID: "EDGE"})
	return p, e
}

func TestRequestsFindTheHubOnlyWhileItServesThem(t *testing.T) {
	const subj = "$JS.hub.API.INFO"
	p, e := open(t, plan.Settings{})
	for _, c := range []struct{ hubAPI, away, want bool }{{false, false, false}, {true, false, true}, {true, true, false}, {true, false, true}, {false, false, false}} {
		e.settings.HubAPI, e.away = c.hubAPI, c.away
		p.Apply()
		r, routed := p.RouteReserved(&broker.LeafMsg{Subject: []byte(subj), Request: true})
		parttest.Equal(t, fmt.Sprintf("subscribed in %+v", c), p.account.HasInterest(subj), c.want)
		parttest.Equal(t, fmt.Sprintf("routed in %+v", c), routed && r.Refused == "" && subj[r.Strip:] == "INFO", c.want)
	}
}

func TestPullIsServedWhileItsClientAndRightLast(t *testing.T) {
	waits := frame.Interest{Op: frame.InterestAdd, Channel: traffic.ChannelPulls, Subject: "TAG._INBOX.*", Queue: "S.C"}
	left := waits
	left.Op = frame.InterestRemove
	for name, stop := range map[string]func(*Peer, *end){
		"client": func(p *Peer, _ *end) { p.Change(left) },
		"right":  func(p *Peer, e *end) { e.settings.Manage = false; p.ApplyPulls() },
	} {
		p, e := open(t, plan.Settings{Manage: true})
		served := func(consumer string) bool {
			m := broker.LeafMsg{Subject: []byte(APIPrefix + opPull + consumer), Reply: []byte(p.replyPrefix + strings.Repeat("A", traffic.TagLength) + "._INBOX.1")}
			p.AdmitPull(&m)
			return p.account.HasInterest(string(m.Reply))
		}
		p.Change(waits)
		parttest.Equal(t, "its consumer and another", []bool{served("S.C"), served("S.D")}, []bool{true, false})
		stop(p, e)
		parttest.Equal(t, "served and discarded without the "+name, []any{served("S.C"), e.discarded}, []any{false, 1})
	}
}

func TestHeadersNeedRights(t *testing.T) {
	p, _ := open(t, plan.Settings{Live: []plan.Live{{Down: "cmd.>"}}})
	for line, want := range map[string]bool{
		"Nats-Rollup: sub": true, "Nats-Rollup: all": false, "Nats-Schedule-Target: cmd.b": true, "Nats-Schedule-Target: hr.b": false,
	} {
		m := broker.LeafMsg{Subject: []byte("cmd.a"), Header: []byte("NATS/1.0\r\n" + line + "\r\n\r\n")}
		parttest.Equal(t, "permitted: "+line, p.RefusesHeaders(&m) == "", want)
	}
}
