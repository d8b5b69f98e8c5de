// Package sample generates example fleets, for developing and testing the page.
package sample

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/sources"
)

// Start is the time of a fleet's first report.
var Start = time.Date(2026, 3, 10, 14, 32, 0, 0, time.Local)

// Fleet is an example fleet whose backlogs change over time.
type Fleet struct {
	first fleet.Report
	alone bool
}

// Fleets lists the names of the example fleets that [New] accepts.
var Fleets = []string{
	"usual", "well", "small", "big", "none", "started", "edge", "edge-well", "edge-sources", "alone", "restored",
	"nodes", "sinks", "rollout", "edge-blocked", "edge-lost", "edge-refused", "kinds", "edge-kinds", "site", "site-alone", "losses",
}

// New returns the named fleet, or nil if the name is not in [Fleets].
func New(name string) *Fleet {
	r := fleet.Report{Time: Start, Hub: hub()}
	f := &Fleet{}
	switch name {
	case "usual":
		r.Edges = edges(400, troubles)
	case "well":
		r.Edges = edges(400, nil)
	case "small":
		r.Edges = edges(7, nil)
	case "big":
		r.Edges = edges(2000, troubles)
	case "none":
	case "started":
		r.Edges = edges(400, nil)
		r.Hub.Started, r.Hub.Stopped = Start.Add(-20*time.Second), Start.Add(-80*time.Second)
		for i := range r.Edges {
			if i%2 == 0 {
				r.Edges[i].Online, r.Edges[i].Seen = false, r.Hub.Stopped
			}
		}
	case "edge":
		r.Here = "Boutique Nîmes Gare"
		e := edge(r.Here, trouble{behind: 5 * time.Hour, waiting: 2310, comes: 0.12}, rand.New(rand.NewPCG(1, 1)))
		e.Online, e.Seen = false, Start.Add(-5*time.Hour)
		e.Errors = []fleet.Error{{Time: e.Seen, Text: "line closed: no answer for 60 s"}}
		r.Edges = []fleet.Edge{e}
	case "edge-well":
		r.Here = "Shop York Riverside"
		r.Edges = []fleet.Edge{edge(r.Here, trouble{}, rand.New(rand.NewPCG(2, 2)))}
	case "edge-sources":
		r.Here = "Plant Derby"
		r.Edges = []fleet.Edge{edge(r.Here, trouble{}, rand.New(rand.NewPCG(2, 2)))}
		x, since := &r.Edges[0].Exports[0], Start.Add(-14*time.Minute)
		x.Sources = &sources.Summary{Known: 40, Quiet: sources.Group{Count: 1, Names: []string{"plant.<m07>"}, Since: since}}
		r.Sources = &sources.Listing{More: 38, Sources: []sources.Row{
			{Export: x.To, Source: "plant.<m07>", LastMessage: since, LastUsable: since, State: "quiet", Quiet: true},
			{Export: x.To, Source: "plant.m01", LastMessage: Start, State: "learning"},
		}}
	case "losses":
		bad := map[string]trouble{}
		for i, name := range names(60)[:40] {
			bad[name] = trouble{silent: time.Minute}
			if i >= 30 {
				bad[name] = trouble{lost: uint64(i)}
			}
		}
		r.Edges = edges(60, bad)
	case "restored":
		restored(&r)
	case "nodes":
		r.Edges = edges(8, nil)
		breakNodes(&r.Hub)
	case "rollout":
		r.Edges = edges(8, nil)
		r.Rollout = Rollout(r.Edges)
	case "sinks":
		r.Edges, r.Hub.Sinks = chain(), sinks()
	case "site":
		r.Edges, r.Uplink = chain()[1:], uplink(false)
	case "site-alone":
		r.Uplink, f.alone = uplink(true), true
	case "edge-blocked", "edge-lost", "edge-refused", "edge-kinds":
		r.Here = "Shop Bath"
		r.Edges = []fleet.Edge{rare(r.Here, strings.NewReplacer("edge-", "", "refused", "shut out").Replace(name))}
	case "kinds":
		r.Edges = []fleet.Edge{rare("Shop Bath", name)}
	case "alone":
		r.Hub.Name, r.Hub.Nodes, f.alone = "store-42", r.Hub.Nodes[:1], true
		r.Hub.Nodes[0].Name = r.Hub.Name
	default:
		return nil
	}
	for i := range fleet.Slots {
		var n int64
		for _, e := range r.Edges {
			if i < len(e.History) && (e.History[i] == nil || *e.History[i] > 100) {
				n++
			}
		}
		r.Hub.History = append(r.Hub.History, &n)
	}
	f.first = r
	return f
}

// Report returns the fleet's report at the given time, in the form that
// [petiole/node/ops/page.Options] needs.
func (f *Fleet) Report(now time.Time) (fleet.Report, bool) {
	r := f.first
	passed := now.Sub(Start).Seconds()
	r.Time = now
	r.Edges = make([]fleet.Edge, len(f.first.Edges))
	for i, e := range f.first.Edges {
		if e.Online {
			e.Seen = now
			e.Exports = append([]fleet.Export{}, e.Exports...)
			for i := range e.Exports {
				x := &e.Exports[i]
				if x.Waiting > 0 {
					x.Waiting = uint64(max(0, float64(x.Waiting)+(x.Comes-x.Leaves)*passed))
				}
			}
		}
		r.Edges[i] = e
	}
	r.Judge()
	for i := range r.Hub.Sinks {
		r.Conditions = append(r.Conditions, r.Hub.Sinks[i].Conditions.About("sink "+r.Hub.Sinks[i].Name)...)
	}
	if r.Uplink != nil {
		r.Conditions = append(r.Conditions, r.Uplink.Edges[0].Conditions.About("link to head office")...)
	}
	return r, !f.alone
}

func hub() fleet.Hub {
	h := fleet.Hub{Name: "zurich-1", Version: "1.4.2", Started: Start.Add(-41 * 24 * time.Hour), Streams: []fleet.Stream{
		{Name: "SALES", Msgs: 41268113, Bytes: 38_200_000_000, Rate: 212},
		{Name: "STOCK", Msgs: 9120448, Bytes: 6_100_000_000, Rate: 40},
		{Name: "MACHINES", Msgs: 118402339, Bytes: 97_400_000_000, Rate: 1630},
	}}
	for i := range 3 {
		h.Nodes = append(h.Nodes, fleet.Node{Name: fmt.Sprintf("zurich-%d", i+1), Version: "1.4.2", Free: int64(812-i*9) * 1e9, Well: true})
	}
	return h
}

// trouble describes an example edge's problem: its duration, the backlog, and the rates at which
// messages arrive and leave.
type trouble struct {
	silent, behind time.Duration
	waiting        uint64
	comes, leaves  float64
	full, sealed   bool
	lost           uint64
	clock          time.Duration
}

const day = 24 * time.Hour

var troubles = map[string]trouble{
	"Werk Görlitz / Halle 2":               {silent: 9 * day, waiting: 41200},
	"Boutique Nîmes Gare":                  {silent: 5 * time.Hour, waiting: 318},
	"Shop Hull Riverside":                  {silent: 24 * time.Minute, waiting: 620},
	"Usine Saint-Étienne / Atelier 3":      {behind: 31 * time.Hour, waiting: 2140600, leaves: 4, full: true},
	"Filiale Köln Hauptbahnhof":            {behind: 11 * time.Hour, waiting: 500000, comes: 14, leaves: 14, lost: 23104},
	"Boutique Genève Rue de la République": {behind: 192 * time.Minute, waiting: 9120, comes: 0.8, sealed: true},
	"Plant Sheffield / Bay 4":              {behind: 156 * time.Minute, waiting: 88400, comes: 61, leaves: 52},
	"Plant Derby / Bay 2":                  {clock: time.Hour},
	"Zentrallager und Kommissionierung Mönchengladbach-Rheindahlen / Wareneingang Tiefkühlkost": {behind: 3 * time.Hour, waiting: 64200, comes: 9, leaves: 31},
	`Kiosk <script>alert("Bonjour")</script>`:                                                   {behind: 48 * time.Minute, waiting: 2210, comes: 1, leaves: 4},
	"Werk Chemnitz / Halle 1":                                                                   {behind: 42 * time.Minute, waiting: 31900, comes: 20, leaves: 55},
	"Werk Chemnitz / Halle 3":                                                                   {behind: 41 * time.Minute, waiting: 28800, comes: 19, leaves: 52},
	"Boutique Lille Centre":                                                                     {behind: 17 * time.Minute, waiting: 940, comes: 1, leaves: 6},
	"Shop Leeds Market Hall":                                                                    {behind: 9 * time.Minute, waiting: 420, comes: 1, leaves: 5},
	"Filiale Ulm Marktplatz":                                                                    {behind: 6 * time.Minute, waiting: 260, comes: 1, leaves: 5},
	"Shop Bath Station Road":                                                                    {behind: 3 * time.Minute, waiting: 130, comes: 1, leaves: 4},
}

// edges returns count deterministic edges. Those named in bad have the given trouble.
func edges(count int, bad map[string]trouble) []fleet.Edge {
	random := rand.New(rand.NewPCG(7, 7))
	all := make([]fleet.Edge, 0, count)
	for _, name := range names(count) {
		all = append(all, edge(name, bad[name], random))
	}
	return all
}

func edge(name string, t trouble, random *rand.Rand) fleet.Edge {
	if t.waiting == 0 {
		t.comes, t.leaves = 2, 2
	}
	e := fleet.Edge{
		Name: name, ID: fmt.Sprintf("%016x%016x", random.Uint64(), random.Uint64()), Version: "1.4.2",
		Address: fmt.Sprintf("10.%d.%d.14", random.IntN(90), random.IntN(250)), Transport: "quic", Online: t.silent == 0, Seen: Start.Add(-t.silent),
		RTT:   time.Duration(9+random.IntN(60)) * time.Millisecond,
		Clock: t.clock,
		Disk:  fleet.Disk{Free: int64(8+random.IntN(40)) * 1e9, Size: 64e9, Full: t.full},
	}
	if random.IntN(5) == 0 {
		e.Version = "1.4.1"
	}
	main := fleet.Export{
		Stream: "POS", Subjects: []string{"pos.>"}, To: "SALES", Waiting: t.waiting, WaitingBytes: t.waiting * 800,
		Comes: t.comes, Leaves: t.leaves, Lost: t.lost,
	}
	main.LastMessage = Start.Add(-t.silent - e.RTT*3000)
	since := max(t.silent, t.behind)
	if t.waiting > 0 {
		main.Oldest = Start.Add(-since)
	}
	says := func(ago time.Duration, text string) {
		e.Errors = append(e.Errors, fleet.Error{Time: Start.Add(-ago), Text: text})
	}
	switch {
	case t.silent > 0:
		says(t.silent, "line closed: no answer for 60 s")
	case t.full:
		main.Stream, main.Subjects, main.To, e.Disk.Free = "MACHINE", []string{"machine.>"}, "MACHINES", 0
		says(2*time.Hour, "disk full: messages for machine.> refused")
	case t.lost > 0:
		says(4*time.Hour, "limit of 500,000 messages reached: oldest dropped")
	case t.sealed:
		main.Error = `stream "SALES" of the hub is sealed: export to another one`
		says(t.behind, main.Error)
	}
	if t.lost == 0 {
		main.SetLedger(fleet.Ledger{Stored: 4000 + uint64(crc32.ChecksumIEEE([]byte(name)))%90_000, Waiting: t.waiting})
	}
	e.Exports = []fleet.Export{main, {Stream: "STOCK", Subjects: []string{"stock.*.count"}, To: "STOCK", Comes: 1, Leaves: 1}}
	e.Plan = &plan.Status{State: plan.Applied}
	e.Imports = []fleet.Import{{Stream: "KV_PRICES", Current: true, Through: 18_204}}
	e.Live = []fleet.Live{{Direction: "up", Subject: "alarm.>", Prefix: plan.Token(name), Msgs: 3}, {Direction: "broadcast", Subject: "news.>", Msgs: 41}}
	e.History = history(t, since, random)
	return e
}

// history returns an example of an edge's backlog over the last day. For some edges it adds a large
// backlog during the previous night.
func history(t trouble, since time.Duration, random *rand.Rand) []*int64 {
	night := 0
	if t.silent == 0 && random.IntN(7) == 0 {
		night = 26 + random.IntN(5)
	}
	all := make([]*int64, fleet.Slots)
	for i := range all {
		ago := time.Duration(fleet.Slots-1-i) * 30 * time.Minute
		quiet := random.Float64() * 9
		if i > 24 && i < night {
			quiet += 900
		}
		part := 1 - float64(ago)/float64(max(since, 1))
		var v float64
		switch {
		case t.silent > 0 && ago < t.silent:
			continue
		case t.silent > 0:
			v = float64(t.waiting) * (1 - float64(ago-t.silent)/float64(time.Hour))
		case t.full || t.lost > 0:
			v = float64(t.waiting) * min(1, part*2)
		case t.leaves <= t.comes:
			v = float64(t.waiting) * part
		case part > 0.6:
			v = float64(t.waiting) * (2.5 - part*1.5)
		default:
			v = float64(t.waiting) * part * 2.67
		}
		all[i] = new(int64(max(quiet, v)))
	}
	return all
}

// names returns count example names for edges. The names that follow no pattern come first.
func names(count int) []string {
	all := []string{
		"Zentrallager und Kommissionierung Mönchengladbach-Rheindahlen / Wareneingang Tiefkühlkost", `Kiosk <script>alert("Bonjour")</script>`,
	}
	regions := []struct{ shop, works, hall, places, cities string }{
		{
			"Filiale", "Werk", "Halle", "Altstadt,Hauptbahnhof,Marktplatz,Nordring,Schlossallee",
			"Augsburg,Bremen,Chemnitz,Dortmund,Freiburg,Görlitz,Kassel,Köln,Leipzig,München,Rostock,Ulm,Wuppertal,Zürich",
		},
		{
			"Boutique", "Usine", "Atelier", "Centre,Gare,Les Halles,Rue de la République,Zone Nord",
			"Angers,Besançon,Dijon,Genève,Grenoble,Lille,Lyon,Metz,Nantes,Nîmes,Orléans,Rennes,Saint-Étienne,Tours",
		},
		{
			"Shop", "Plant", "Bay", "High Street,Market Hall,Retail Park,Riverside,Station Road",
			"Bath,Bristol,Cardiff,Derby,Exeter,Glasgow,Hull,Leeds,Lincoln,Norwich,Oxford,Sheffield,Swansea,York",
		},
	}
	for round := 0; ; round++ {
		for _, r := range regions {
			for city := range strings.SplitSeq(r.cities, ",") {
				for place := range strings.SplitSeq(r.places, ",") {
					name := fmt.Sprintf("%s %s %s", r.shop, city, place)
					if round > 0 {
						name += fmt.Sprintf(" %d", round+1)
					}
					all = append(all, name)
				}
				for n := 1; n < 5; n++ {
					all = append(all, fmt.Sprintf("%s %s / %s %d", r.works, city, r.hall, 4*round+n))
				}
			}
		}
		if len(all) >= count {
			return all[:count]
		}
	}
}
