package uplink

import (
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/node"
	"petiole/sync/link"
)

func (l *hubLink) report() fleet.Report {
	st, e, live := l.Status(), l.Fleet(), l.live.Status()
	e.BytesSent, e.BytesReceived = l.meter.Traffic()
	e.Domain, e.DomainRefused = live.Domain, live.DomainRefused
	return l.uplink.edgeReport(&st, e)
}

func (l brokenLink) report() fleet.Report {
	st := l.status()
	e := st.Fleet(time.Now())
	e.Disk, e.Refused = l.uplink.node.Disk(), st.LastError // the advice then names the cause, and not the network
	return l.uplink.edgeReport(st, e)
}

// edgeReport builds the report in which an edge describes itself.
func (u *Uplink) edgeReport(st *link.EdgeStatus, e fleet.Edge) fleet.Report {
	e.MQTTLoss, e.Upgrade = u.node.MQTTLoss(), u.upgrades.status().WithoutDetail()
	e.Name, e.Version, e.Plan = u.nameAtHub(st.EdgeID), node.Version, u.planStatus()
	e.Site = u.site != nil
	return fleet.Report{
		Time: time.Now(), Here: e.Name, Edges: []fleet.Edge{e},
		Hub: fleet.Hub{Name: st.HubName, Version: st.HubVersion, History: []*int64{}, Streams: []fleet.Stream{}, Nodes: []fleet.Node{}},
	}
}

// conditionsForHub returns [link.EdgeOptions.Conditions]. A text becomes the detail if the hub may see it.
// home is nil outside a cluster.
func (u *Uplink) conditionsForHub(home Home) func() (health.List, bool) {
	conditions := u.node.WatchConditions()
	return func() (health.List, bool) {
		list, ok := conditions()
		if home != nil {
			list = home.WithOtherNodes(list)
		}
		// The hub finds this note in the figures. An acknowledged one would arrive there as an alarm.
		list = list.Filter(func(c health.Condition) bool { return c.Object.Part != fleet.AfterPause })
		for i, c := range list {
			known := c.OfLink() && c.IsEvent() || c.Text == c.Code.Plain().Text            // from the figures, or from the table
			if !known && c.Code != health.SourceQuiet && c.Code != health.SourceUnusable { // the figures have the names that the hub may see
				list[i].Detail = logPolicy(u.node.Config()).Detail(c.Text)
			}
		}
		if home != nil {
			list = withoutRepeats(list)
		}
		return list, ok
	}
}

// withoutRepeats drops the states that head office could not tell from an earlier one, because it gets no text.
// One dead node causes several.
func withoutRepeats(list health.List) (kept health.List) {
	for _, c := range list {
		same := func(k health.Condition) bool {
			k.Text = c.Text
			return k == c
		}
		if c.IsEvent() || !slices.ContainsFunc(kept, same) {
			kept = append(kept, c)
		}
	}
	return kept
}
