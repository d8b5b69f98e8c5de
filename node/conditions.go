package node

import (
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
	"petiole/node/orders"
)

// survey is what the node knows at one moment. It has the one list of conditions that all views filter.
type survey struct {
	status admin.Status
	report fleet.Report
	linked bool        // the node has edges, or is one
	own    health.List // the conditions that are not in an edge's verdict
	acks   health.Acks
}

// survey asks all components, with mqtt as the status's part about MQTT.
func (n *Node) survey(mqtt *admin.MQTT) *survey {
	listener, listens := n.listener.await()
	uplink, linked := n.uplink.await()
	return n.surveyWith(present(listener, uplink), listens && linked, mqtt, renewalProblems(n.Config()))
}

// surveyWith is survey for given links. settled is false while a link restarts.
func (n *Node) surveyWith(links []*Link, settled bool, mqtt *admin.MQTT, tlsFiles health.List) *survey {
	s := &survey{status: n.describe(links, mqtt), acks: n.acks()}
	s.report, s.linked = n.Fleet()
	problems := slices.Concat(
		n.surveyFeatures(s),
		n.problems(s.status.Expiries, tlsFiles),
		n.settingProblems(),
		n.lockoutProblems(),
		n.confinedProblems(),
		n.denials.problems(time.Now()),
		n.journal.conditions(),
		n.abandonedConditions(),
		fleetProblems(n.Config(), n.listener.Load(), &s.report),
	)
	if !settled {
		problems.Add(health.LinkRestarting.New("the link restarts to apply a change, so its state is unknown: if that lasts, check the disk"))
	}
	st := &s.status
	s.own = s.acks.Apply(slices.Concat(st.PartConditions(), problems, st.ClusterConditions(), n.unansweredConditions(st.Unstored)))
	st.Problems = admin.TroublesOf(s.own.Filter(func(c health.Condition) bool { return problems.Has(c.Code) || c.Code == health.StoreGone }))
	s.addSinks()
	s.addFleet(recentDamage(n.Engine, s.report.Hub.Streams))
	s.own.Sort()
	st.Conditions = append(health.List{}, s.own...)
	s.addEdges()
	s.addUplink(n.siteReport())
	st.Conditions.Sort()
	return s
}

// surveyFeatures runs [Hooks.Survey], and judges the dispatchers. It returns the problems.
func (n *Node) surveyFeatures(s *survey) (list health.List) {
	if n.hooks.Survey != nil {
		list = n.hooks.Survey(&s.status)
		s.report.Orders = s.status.Orders
	}
	for _, d := range s.status.Dispatch {
		s.report.Dispatch = append(s.report.Dispatch, d.Dispatch)
	}
	return append(list, orders.Conditions(s.status.Dispatch)...)
}

func (s *survey) addSinks() {
	for i := range s.status.Sinks {
		sink := &s.status.Sinks[i]
		sink.SetConditions(s.acks.Apply(sink.Conditions))
		s.own = append(s.own, sink.Conditions.About("sink "+accounts.Label(sink.Account, sink.Name))...)
	}
}

// addFleet adds the conditions of the fleet as a whole, and the damage of streams that no edge fills.
func (s *survey) addFleet(damage health.List) {
	s.status.HubAdvice = s.report.Advice
	for _, c := range slices.Concat(s.report.Conditions, s.acks.Apply(damage)) {
		subject := "hub"
		if c.Code == health.StreamDamaged {
			stream := accounts.Label(c.Object.Account, c.Object.Name)
			subject = "stream " + stream
			if c.Fails() {
				s.status.Attention = append(s.status.Attention, admin.Attention{Stream: stream, Advice: c.Text})
			}
		}
		s.own = append(s.own, health.List{c}.About(subject)...)
	}
}

// addEdges adds the edges' conditions to the status, and the node's own to the report.
func (s *survey) addEdges() {
	st, r := &s.status, &s.report
	var attention []admin.Attention
	for i := range r.Edges {
		e := &r.Edges[i]
		for _, c := range e.Conditions.Failing() {
			attention = append(attention, admin.Attention{Edge: e.Name, Advice: c.Text, Shared: c.Shared})
		}
		for _, c := range e.Conditions.About("edge " + e.Name) {
			if r.Here == "" {
				c.Edge = e.Name
			} else if s.own.Has(c.Code) {
				continue
			}
			if c.Severity == health.Severe && r.Here == "" { // exit code 2 says that the hub itself refuses messages
				c.Severity = health.Warning
			}
			st.Conditions.Add(c)
		}
	}
	st.Attention = append(attention, st.Attention...)
	addOwn(r, s.own)
}

// addUplink adds a site's report on its link to head office, which is nil elsewhere. The link's conditions count
// as the site's own.
func (s *survey) addUplink(r *fleet.Report) {
	if r == nil {
		return
	}
	isNews := func(c health.Condition) bool { return c.OfLink() || !s.own.Has(c.Code) }
	list := r.Edges[0].Conditions.Filter(isNews).About("link to head office")
	s.status.Conditions = append(s.status.Conditions, list...)
	s.report.Uplink, s.report.Conditions = r, append(s.report.Conditions, list...)
	s.report.Conditions.Sort()
}

// addOwn adds a node's own conditions to its report. At an edge they become a part of its verdict.
func addOwn(r *fleet.Report, own health.List) {
	own = shareable(own)
	if r.Here == "" {
		r.Conditions = own
		return
	}
	r.Edges[0].Reported = &fleet.Reported{Conditions: own}
	r.Judge()
}

// Overview is [Node.Fleet] with the node's own conditions.
func (n *Node) Overview() (r fleet.Report, linked bool) {
	s := n.survey(n.mqttTotals())
	return s.report, s.linked
}

// How often an edge asks all its components on behalf of its hub, and how often it then parses its TLS files.
const surveyEvery, tlsFilesEvery = 5 * time.Second, time.Minute

// WatchConditions returns a function that lists the conditions of an edge or a site for its hub, or returns false while
// the node or its link starts or stops. Those of the link are always current, and those of a site's edges are left out.
// Calls must not overlap.
func (n *Node) WatchConditions() func() (health.List, bool) {
	var (
		own, tlsFiles health.List
		asked, parsed time.Time
		accepted      health.Acks
	)
	return func() (health.List, bool) {
		if n.uplink.Load() == nil || n.busy() != nil { // a link that restarts waits for this call, which therefore must not wait for it
			return nil, false
		}
		if time.Since(parsed) >= tlsFilesEvery {
			tlsFiles, parsed = renewalProblems(n.Config()), time.Now()
		}
		if acks := n.AcceptedAcks(); time.Since(asked) >= surveyEvery || !slices.Equal(acks, accepted) { // an acknowledgement can shorten an event
			own, asked, accepted = n.surveyWith(n.links(), true, n.mqttTotals(), tlsFiles).own, time.Now(), acks
		}
		r, ok := n.UplinkReport()
		if !ok {
			return nil, false
		}
		addOwn(&r, own)
		return r.Edges[0].Conditions, true
	}
}

// settingProblems lists the serious warnings about the configuration.
func (n *Node) settingProblems() (list health.List) {
	for _, w := range n.Config().Warnings {
		if w.Serious {
			list.Add(health.ConfigMistake.New("%s", w.String()))
		}
	}
	return list
}

// fleetProblems lists the node's own problems that only a report on the edges shows. link may be nil.
func fleetProblems(cfg *config.Config, link *Link, r *fleet.Report) health.List {
	list := strandedEdges(cfg, r)
	if link != nil && link.Orphans != nil {
		for _, text := range link.Orphans(r.Edges) {
			list.Add(health.ConsumerStopped.New("%s", text))
		}
	}
	return append(list, r.Refusing()...)
}

// recentDamage lists the streams that have lost messages to damage within the last day. It omits
// those that the report on a hub's edges has. e may be nil.
func recentDamage(e *jetstream.Engine, reported []fleet.Stream) (list health.List) {
	if e == nil {
		return nil
	}
	for _, s := range e.Streams() {
		var lost fleet.Count
		lost.Add(s.Damaged())
		stream := health.Object{Type: "stream", Account: displayAccount(s.Account()), Name: s.Name()}
		same := func(r fleet.Stream) bool { return r.Name == stream.Name && r.Account == stream.Account }
		if lost.Recent(time.Now()) && !slices.ContainsFunc(reported, same) {
			list.Add(health.StreamDamaged.New("Check the disk: damage has taken %s of its messages.", lost).Of(stream).Occurred(lost.Msgs, lost.Last))
		}
	}
	return list
}

// shareable returns a node's own conditions for readers on other machines. The errors of a refused file may
// quote it, and so a password that no mask knows.
func shareable(list health.List) health.List {
	list = slices.Clone(list)
	for i, c := range list {
		if c.Code == health.ReloadRefused && c.Edge == "" {
			list[i].Text = c.Code.Plain().Text
		}
	}
	return list
}

// remoteStatus runs [admin.StatusCommand].
func (n *Node) remoteStatus() admin.Status {
	st := n.Status()
	st.Conditions = shareable(st.Conditions)
	if st.Refused != nil {
		st.Refused = &admin.Refused{Time: st.Refused.Time, Reasons: []string{"`status` on the hub's machine has the errors"}}
	}
	return st
}
