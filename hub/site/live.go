package site

import (
	"slices"
	"strings"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/host/member"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/storage/metadb"
	"petiole/sync/live/absent"
	"petiole/sync/live/traffic"
)

// liveRecords keeps the records about live messages in the meta state. A change of the link leader is then like an
// edge's restart.
type liveRecords struct {
	node  *member.Node
	claim *claim // only Put needs it
}

// LiveRecords implements [uplink.Home].
func (t *term) LiveRecords() traffic.Meta { return liveRecords{t.node, t.claim} }

func (r liveRecords) ForEach(bucket, prefix string, fn func(key string, value []byte) error) error {
	bucket = livePrefix + bucket + "/"
	for key, v := range r.node.Cluster.Values(bucket + prefix) {
		if err := fn(strings.TrimPrefix(key, bucket), v.Data); err != nil {
			return err
		}
	}
	return nil
}

func (r liveRecords) Put(bucket string, kvs ...metadb.KV) error {
	var changes []meta.Change
	for _, kv := range kvs {
		changes = append(changes, meta.Change{Key: livePrefix + bucket + "/" + kv.Key, Value: kv.Value})
	}
	if len(changes) == 0 {
		return nil
	}
	return r.claim.put(changes...)
}

// SessionLeader implements [uplink.Home].
func (t *term) SessionLeader(account string) (string, bool) {
	return t.node.Cluster.Leader(account, api.MQTTQueue)
}

// MQTTLoss implements [uplink.Home].
func (t *term) MQTTLoss() *fleet.MQTTLoss { return t.peers.addMQTTLoss(t.server.MQTTLoss()) }

// vacancy finds the acknowledged MQTT messages that head office has missed while this node had no link leader.
type vacancy struct {
	absent.Watch
	since time.Time // earlier messages were sent, counted or reported
}

// watchVacancy follows head office's subscriptions, and reports a vacancy that lasts.
func (m *participant) watchVacancy() {
	c := m.server.Config()
	if c.MQTT == nil || !slices.ContainsFunc(c.LinkSettings().Live, plan.Live.IsUp) {
		m.vacancy.Stop()
		return
	}
	_ = m.vacancy.Follow(m.server.Broker, liveRecords{node: m.node()}) // the link leader logs a damaged record
	if m.term.Load() == nil {
		m.reportVacancy(staleAfter)
	}
}

// reportVacancy reports the messages since a link leader last answered, unless that was less than least ago.
func (m *participant) reportVacancy(least time.Duration) {
	v := &m.vacancy
	if answer := m.view.Load(); answer != nil && answer.heard.After(v.since) {
		v.since = answer.heard
	}
	if now := time.Now(); now.Sub(v.since) >= least {
		if v.SawSince(v.since) {
			m.server.UnsureAtLink()
		}
		v.since = now
	}
}

// relayedSubjects returns the subjects on which subscribers get what edges have exported to a stream.
func (m *participant) relayedSubjects(c *config.Config, stream accounts.StreamID) (subjects []string) {
	for _, d := range c.Deliver {
		if keyOf(d.Account, d.Stream) == stream {
			subjects = append(subjects, d.Subjects...)
		}
	}
	if m.node().Edges == nil {
		return subjects
	}
	for _, edge := range m.node().Edges.Registry.Targets() {
		for _, x := range plan.WithUnreduced(edge.Exports) {
			if keyOf(edge.Account, x.To) == stream && !plan.Summarises(x.Reduce) {
				subjects = append(subjects, alsoLive(x.Set(), edge.Live)...)
			}
		}
	}
	return subjects
}

// alsoLive returns the exported subjects that an entry takes up too, as the site sees them.
func alsoLive(exported subject.Set, entries []plan.Live) (subjects []string) {
	for _, l := range entries {
		for _, both := range subject.Intersection(exported.Subjects, []string{l.Subject()}) {
			if l.IsUp() && !subject.Within(both, exported.Except) {
				subjects = append(subjects, l.ToHub(both))
			}
		}
	}
	return subjects
}
