package sample

import (
	"math/rand/v2"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
)

const (
	hubFull = `stream "SALES" of the hub is full: raise its limits, or remove messages from it (storage)`
	unknown = "the hub does not know its device key, as after a restore from an older backup; invite it with `hub invite`, or with `hub edges replace` if the hub lists its name, and run the printed command at the edge"
	shutOut = "the hub has shut out this edge, \"Shop Bath\", on 2026-03-10 09:00 UTC; it goes on without, and keeps its messages. " +
		"To let it in again, make an invitation at the hub with `hub invite`, and use it here with `edge join` (auth)"
)

// rare returns an edge with one of the rarer troubles.
func rare(name, kind string) fleet.Edge {
	e := edge(name, trouble{}, rand.New(rand.NewPCG(uint64(len(name)), uint64(len(kind)))))
	e.ID = name
	x, l := &e.Exports[0], fleet.Ledger{Stored: 21500}
	switch kind {
	case "blocked": // no messages arrive or leave
		l.Waiting, x.Oldest, x.Comes, x.Leaves, x.Error = 2, Start.Add(-time.Hour), 0, 0, hubFull
		e.Errors = []fleet.Error{{Time: x.Oldest, Text: hubFull}}
	case "lost":
		l.Lost[fleet.HubRestored].Add(800, Start.Add(-time.Hour))
		l.Lost[fleet.EdgeRestored].Unknown = true
		l.Refused.Add(37, Start.Add(-3*time.Hour))
	case "kinds":
		e.Reported = &fleet.Reported{}
		for _, k := range health.Kinds() {
			e.Reported.Conditions.Add(k.Code.Plain())
		}
	case "unknown":
		return fleet.Edge{Name: name, ID: name, Address: e.Address, Seen: Start.Add(-4 * time.Minute), Refused: unknown, Disk: fleet.Disk{Free: -1}}
	case "shut out":
		e.Online, e.Seen, e.Refused = false, Start.Add(-5*time.Hour), shutOut
	case "revoked":
		e.Online, e.Seen, e.Revoked = false, Start.Add(-5*time.Hour), Start.Add(-5*time.Hour)
	}
	x.SetLedger(l)
	return e
}

// restored makes r describe a few edges whose hub was restored from a backup.
func restored(r *fleet.Report) {
	r.Edges = []fleet.Edge{
		rare("Shop Hull", "blocked"), rare("Shop Leeds", "lost"), rare("Shop Derby", "unknown"), rare("Shop Bath", "revoked"),
		rare("Shop York", ""), rare("Shop Exeter", ""),
	}
	r.Invitations = []fleet.Invitation{{Name: "Shop Lincoln", Expires: Start.Add(20 * time.Hour)}, {Name: "Shop Oxford", Expires: Start.Add(-3 * day)}}
}

// breakNodes makes one node of a hub full, and another unreachable.
func breakNodes(h *fleet.Hub) {
	h.Nodes[1].Well, h.Nodes[1].Trouble = false, "its streams have reached max_file: messages are refused until it is raised"
	h.Nodes[2] = fleet.Node{Name: h.Nodes[2].Name, Free: -1, Trouble: "it is not connected: start it, or check the network to it"}
}

// sinks returns a sink that fails, and one that works.
func sinks() []fleet.Sink {
	const refused = "failed to connect to `user=petiole database=<shop>`: connection refused; check that PostgreSQL runs at the URL's host and port"
	failing := fleet.Sink{
		Name: "SALES", Stream: "SALES", Destination: "table sales", Committed: Start.Add(-3 * time.Minute), LastRow: Start.Add(-3 * time.Minute), Written: 50_550,
		Waiting: 1450, Lag: 180, Error: refused,
	}
	failing.SetConditions(health.List{health.SinkFailing.New("table sales has been failing for 3 min: %s", refused)})
	return []fleet.Sink{failing, {Name: "archive", Stream: "SALES", Destination: "directory /srv/sales", Committed: Start.Add(-8 * time.Second), LastRow: Start.Add(-time.Minute), Written: 52_000}}
}

// chain returns seven edges. The first is silent, and the second is a site.
func chain() []fleet.Edge {
	random := rand.New(rand.NewPCG(3, 3))
	all := []fleet.Edge{edge("Shop Hull", trouble{silent: 24 * time.Minute}, random)}
	for _, name := range []string{"Plant Derby", "Shop Bath", "Shop Exeter", "Shop King's Lynn", "Shop Leeds", "Shop York"} {
		all = append(all, edge(name, trouble{}, random))
	}
	all[1].Site, all[1].Below = true, &fleet.Below{
		Edges: 12, States: map[fleet.State]int{fleet.InStep: 11, fleet.Behind: 1}, Waiting: 90, Worst: []fleet.EdgeBelow{{Name: "gw-7", State: fleet.Behind}},
	}
	return all
}

// uplink returns a site's report on its link to head office.
func uplink(online bool) *fleet.Report {
	var t trouble
	if !online {
		t = trouble{silent: 5 * time.Hour, waiting: 2310, comes: 0.12}
	}
	r := &fleet.Report{Time: Start, Here: "Plant Zürich"}
	r.Edges = []fleet.Edge{edge(r.Here, t, rand.New(rand.NewPCG(4, 4)))}
	r.Edges[0].Node = "zurich-2"
	r.Judge()
	return r
}
