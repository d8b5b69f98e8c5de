package tracker

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// roster is an index of the invited edges.
type roster struct {
	byShop map[shop]*registry.Device
	byKey  map[string]*registry.Device // also by the keys of replaced computers
}

func readRoster(from Registry) roster {
	list := from.Records()
	r := roster{make(map[shop]*registry.Device, len(list)), make(map[string]*registry.Device, len(list))}
	for _, d := range list {
		r.byShop[shopOfDevice(d)], r.byKey[d.Key] = d, d
		for _, key := range d.Former {
			r.byKey[key] = cmp.Or(r.byKey[key], d)
		}
	}
	return r
}

func shopOfDevice(d *registry.Device) shop { return shop{cmp.Or(d.Account, accounts.Global), d.Name} }

// shopOf returns whose completeness logs a link concerns, and that edge's record if it is invited.
func (r *roster) shopOf(e *fleet.Edge) (shop, *registry.Device) {
	s, d := shop{idOf(e).account, e.Name}, r.byKey[e.ID]
	if d != nil && (d.Collection.Key == e.ID || e.Name == d.Name+oldSuffix) { // its row has another name, and may outlast the collection
		s.name = d.Name
	}
	if d != nil && shopOfDevice(d) != s { // the link precedes a rename
		d = nil
	}
	return s, d
}

// admits reports whether a computer of an edge may link.
func admits(d *registry.Device, computer id, now time.Time) bool {
	return d.Key == computer.device && d.Revoked.IsZero() || d.Collecting(now) && d.Collection.Key == computer.device
}

// plans reports whether an edge's plan exports to a stream. d may be nil.
func plans(d *registry.Device, stream string) bool {
	return d != nil && d.Fills(stream)
}

// followPlans gives each export of a plan its completeness log. The caller holds bs.mu.
func (bs *completenessLogs) followPlans(now time.Time, links []fleet.Edge) {
	linksOf := make(map[id][]*fleet.Edge, len(links))
	for i := range links {
		at := idOf(&links[i])
		linksOf[at] = append(linksOf[at], &links[i])
	}
	bs.roster = readRoster(bs.o.Registry)
	riskyChanges := map[string][]registry.RiskyChange{}
	for _, h := range bs.o.Registry.RiskyChanges() { // read after the plans, so that none lacks its risky change
		riskyChanges[h.Edge] = append(riskyChanges[h.Edge], h)
	}
	for s, d := range bs.roster.byShop {
		if !d.Revoked.IsZero() {
			continue
		}
		for _, x := range plan.WithUnreduced(d.Exports) {
			bs.add(s, x.To)
		}
		at := id{s.account, d.Key}
		seen := sightings{present: linksOf[at], previous: bs.links[at]}
		for _, b := range bs.byShop[s] {
			p := completeness.Plan{Device: d.Key, Joined: d.Joined, Exports: d.Exports, Changed: d.Changed, Hash: d.Hash}
			p.Linked, p.LinkedAt = seen.linked(), seen.linkedAt
			for _, h := range riskyChanges[s.name] {
				if diverts := h.Code == health.ExportUnread && h.From == b.Stream && h.Export.To != b.Stream; diverts && h.Others {
					p.MistakenFor = append(p.MistakenFor, h.Export.To)
				} else if diverts {
					p.Doubted, p.DivertedTo = true, append(p.DivertedTo, h.Export.To)
				}
				p.Doubted = p.Doubted || h.Code == health.ExportEnded && h.Export.To == b.Stream
			}
			b.Follow(now, &p)
		}
	}
}

// sightings has the links of one computer that the hub knows at a scan. A new plan restarts the link, so the one that
// was up at the change may be gone.
type sightings struct {
	present  []*fleet.Edge // up, or ended a moment ago
	previous *question     // up at the previous scan; nil after a start of the hub
}

// nodeSkew allows for the clocks of a cluster's nodes, which date plans and links.
const nodeSkew = time.Second

func (s sightings) linked() bool { return len(s.present) > 0 || s.previous != nil }

// linkedAt reports whether a link was up at a time after the previous scan.
func (s sightings) linkedAt(t time.Time) bool {
	beganBefore := func(connected time.Time) bool { return !connected.IsZero() && !connected.After(t) }
	vanished := s.previous != nil // the hub does not know when that link has ended
	for _, e := range s.present {
		lasted := e.Online || t.Sub(e.Seen) <= nodeSkew
		if beganBefore(e.Connected) && lasted {
			return true
		}
		vanished = vanished && !e.Connected.Equal(s.previous.Connected)
	}
	return vanished && beganBefore(s.previous.Connected)
}

// judge shows each line the standing of its computer.
func (bs *completenessLogs) judge(now time.Time, edges []fleet.Edge) {
	listed := make(map[id]string, len(edges))
	for i := range edges {
		listed[idOf(&edges[i])] = edges[i].Name
	}
	dials, departures := bs.refusedDials(), bs.o.Registry.Departures()
	bs.mu.Lock()
	defer bs.mu.Unlock()
	bs.findShared()
	for b := range bs.all {
		for _, l := range b.Lines {
			at := id{b.Account, l.Device}
			if q := bs.links[at]; q == nil || q.shop != shopOf(b.Name) {
				b.Unlink(l)
			}
			s := bs.standing(now, b, at, listed[at])
			s.Watched, s.Dialed = bs.opened, dials[[2]string{b.Edge, l.Device}]
			s.Departed = !departures[l.Device].IsZero()
			s.Excused = s.Excused || s.Departed
			own := func(o *completeness.Log) bool { return o == b }
			s.Others = slices.DeleteFunc(slices.Clone(bs.shared[lineID{l.Device, b.Stream}]), own)
			b.Judge(now, l, &s)
		}
	}
}

// standing says whether a computer still stands for a completeness log's edge. listedAs is its name in the list of edges, or "".
func (bs *completenessLogs) standing(now time.Time, b *completeness.Log, at id, listedAs string) completeness.Standing {
	d := bs.roster.byKey[at.device]
	switch {
	case d == nil && listedAs == b.Edge: // it was not invited
		return completeness.Standing{}
	case d == nil: // it is forgotten, or has another name now
		return completeness.Standing{Out: now, Cause: completeness.Revoked, Excused: true}
	case d.Key != at.device && d.Name == b.Edge:
		return completeness.Standing{Out: d.Joined, Cause: completeness.Replaced, Invited: d.Invited, Collected: admits(d, at, now), SignOff: d.SignOff.For(at.device)}
	case shopOfDevice(d) != shopOf(b.Name): // its store has joined under another name or account
		return completeness.Standing{Out: d.Joined, Cause: completeness.Revoked, Excused: true}
	}
	return completeness.Standing{Out: d.Revoked, Cause: completeness.Revoked, Collected: admits(d, at, now), Excused: listedAs == "", SignOff: d.SignOff.For(at.device)}
}

// dismiss ends the collections that have got their final report. The next scan repeats a failed attempt.
func (bs *completenessLogs) dismiss(now time.Time) {
	var done []*registry.Device
	bs.mu.Lock()
	for s, d := range bs.roster.byShop {
		if d.Collection.UntilFinalReport && d.Collecting(now) && bs.hasFinalReport(s, d.Collection.Key, d.Joined) {
			done = append(done, d)
		}
	}
	bs.mu.Unlock()
	for _, d := range done {
		_ = bs.o.Registry.Dismiss(d.Name, d.Collection.Key)
	}
}

// hasFinalReport reports whether a computer has stopped after a time, and no completeness log of its shop expects more of it.
func (bs *completenessLogs) hasFinalReport(s shop, device string, after time.Time) (stopped bool) {
	for _, b := range bs.byShop[s] {
		l := b.Line(device)
		if l != nil && l.End == "" {
			return false
		}
		stopped = stopped || l != nil && l.FinalReportAfter(after)
	}
	return stopped
}

// refusedDials returns the latest dial of each refused computer that is not given up, by its name and key.
func (bs *completenessLogs) refusedDials() map[[2]string]time.Time {
	dials := map[[2]string]time.Time{}
	strays, _ := bs.o.Registry.Strays()
	for _, m := range strays {
		if at := [2]string{m.Name, m.Key}; !m.Forgotten && m.Code != health.StoreCopied {
			dials[at] = fleet.Later(dials[at], m.Last)
		}
	}
	return dials
}

// findShared renews bs.shared.
func (bs *completenessLogs) findShared() {
	bs.shared = map[lineID][]*completeness.Log{}
	for b := range bs.all {
		for _, l := range b.Lines {
			at := lineID{l.Device, b.Stream}
			bs.shared[at] = append(bs.shared[at], b)
		}
	}
	maps.DeleteFunc(bs.shared, func(_ lineID, list []*completeness.Log) bool { return len(list) == 1 })
}
