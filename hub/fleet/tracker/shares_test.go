package tracker

import (
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
)

// accepted returns an edge whose export has an accepted offer.
func accepted(stored uint64) fleet.Edge {
	e := delivered(stored, 0)
	e.Exports[0].Accepted = true
	return e
}

// run shows the tracker these edges for long enough that it saves them.
func (h *hub) run(edges ...fleet.Edge) {
	h.edges = edges
	h.pass(3*minWriteInterval, minWriteInterval)
}

func (h *hub) wantCounts(when string, stored, lost uint64) {
	h.t.Helper()
	if l := h.counts(); l.Stored != stored || l.Lost.Total().Msgs != lost {
		h.t.Errorf("%s: %d stored and %d lost, want %d and %d", when, l.Stored, l.Lost.Total().Msgs, stored, lost)
	}
}

// A new tracker knows from the record alone that the stream should exist. An older node does not say
// that it has accepted an offer.
func TestStreamGoneAtStart(t *testing.T) {
	for name, e := range map[string]fleet.Edge{"accepted": accepted(100), "at an older node": delivered(100, 0)} {
		h := startHub(t, t.TempDir(), noon)
		if !e.Exports[0].Accepted {
			h.positions(map[string]uint64{"U1": 100})
		}
		h.run(e)
		h.run()
		h.open()
		h.run()
		h.wantCounts(name, 0, 100)
	}
}

func TestDeletedStreamOfReplacedHardware(t *testing.T) {
	h := startHub(t, t.TempDir(), noon)
	h.positions(map[string]uint64{"U1": 100, "U2": 10})
	h.run(accepted(100))
	next := accepted(10)
	next.ID = "U2"
	h.o.Devices = func() []*registry.Device { return []*registry.Device{{Key: "U2", Former: []string{"U1"}}} }
	h.run(next)
	h.run()
	h.wantCounts("before", 110, 0)
	h.open()
	h.run()
	h.wantCounts("deleted", 0, 110)
	h.positions(map[string]uint64{"U1": 100, "U2": 10})
	h.run()
	h.wantCounts("restored", 110, 0)
}

// The hub counts for a linked edge that has no accepted offer, until the edge counts itself.
func TestStreamOfRefusedEdge(t *testing.T) {
	refused := delivered(100, 0)
	h := startHub(t, t.TempDir(), noon)
	h.run(refused)
	h.wantCounts("a visitor from another cluster", 100, 0)
	h.run(accepted(100))
	h.edges = []fleet.Edge{refused}
	h.pass(offerGrace, scanInterval)
	h.wantCounts("between two offers", 100, 0)
	h.run(refused)
	h.wantCounts("refused", 0, 100)
	found := h.counts().Lost
	h.open()
	h.run(refused)
	if lost := h.counts().Lost; lost != found {
		t.Errorf("the loss %v has become %v", found, lost)
	}
	h.positions(map[string]uint64{"U1": 70})
	h.run(refused)
	h.wantCounts("restored", 70, 30)

	aware := delivered(70, 0) // an offer was accepted between two scans
	l := aware.Exports[0].Counts()
	l.Lost[fleet.HubRestored].Add(30, h.now)
	aware.Exports[0].SetLedger(l)
	h.run(aware)
	h.wantCounts("counted by the edge", 70, 30)
	h.run(accepted(100))
	h.wantCounts("sent again", 100, 0)
}

// What another cluster has of a deleted stream is not lost.
func TestStreamInAnotherCluster(t *testing.T) {
	h := startHub(t, t.TempDir(), noon, accepted(100))
	h.run(accepted(100))
	for _, step := range []struct {
		name   string
		there  []uint64 // the device's share; nil: that cluster does not respond
		stored uint64
	}{{"cut off", nil, 100}, {"moved", []uint64{100}, 100}, {"grown", []uint64{900}, 100}, {"restored there", []uint64{500}, 100}, {"a namesake", []uint64{0}, 0}} {
		h.o.RemoteShares = func(senders []Sender) (list []Share) {
			for _, from := range senders {
				for _, n := range step.there {
					list = append(list, Share{Sender: from, Msgs: n})
				}
			}
			return list
		}
		h.run()
		h.pass(time.Minute, time.Minute)
		h.wantCounts(step.name, step.stored, 100-step.stored)
	}
}
