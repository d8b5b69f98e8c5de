package node

import (
	"fmt"
	"os"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/fleet/unstored"
	"petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
)

// busy returns an error that says so while the node starts or stops.
func (n *Node) busy() error {
	since := func(t time.Time) time.Duration { return time.Since(t).Round(time.Second) }
	if began := n.leaving.Load(); began != nil {
		return fmt.Errorf("%s has been stopping for %s: it is flushing messages to clients and closing the store", n.program.Program, since(*began))
	}
	if n.Ready() == 0 {
		return fmt.Errorf("%s has been starting for %s: it is recovering its store", n.program.Program, since(n.start))
	}
	return nil
}

// adminStatus returns the status for the admin socket.
func (n *Node) adminStatus() (admin.Status, error) {
	if err := n.busy(); err != nil {
		return admin.Status{}, err
	}
	return n.Status(), nil
}

// Status describes the node as it is now.
func (n *Node) Status() admin.Status { return n.survey(n.describeMQTT()).status }

// describe returns the facts of the status, with mqtt as the part about MQTT.
func (n *Node) describe(links []*Link, mqtt *admin.MQTT) admin.Status {
	st := admin.Status{
		Program:    n.program.Program.String(),
		Version:    Version,
		ServerName: n.Broker.Name(),
		ServerID:   n.Broker.ID(),
		PID:        os.Getpid(),
		Start:      time.Now().Add(-time.Since(n.start)), // derived from the current clock, which may have been corrected since the start
		Ready:      n.Ready(),
		ClientURL:  n.Broker.ClientURL(),
		HTTPURL:    n.httpURL(),
		HTTPError:  n.webError,
		ConfigFile: FullPath(n.Config().Path),
		Refused:    n.refused.Load(),
		Broker:     admin.FromBroker(n.Broker.Stats()),
		Senders:    n.largestSenders(),
		Unstored:   unstored.Shown(n.Unstored(), time.Now()),
		MQTT:       mqtt,
		Expiries:   n.expiries(),
	}
	for _, w := range n.Config().Warnings {
		st.ConfigWarnings = append(st.ConfigWarnings, w.String())
	}
	st.ConfigWarnings = append(st.ConfigWarnings, ListenerWarnings(n.Config())...)
	consent := n.Config().Consent()
	st.SharesLog, st.UpgradeKeys = consent.Logs, consent.Upgrades
	if n.Engine != nil {
		st.JetStream = n.describeStore()
	}
	for _, link := range links {
		link.Describe(&st)
	}
	n.describeFeatures(&st)
	st.NameConflicts = n.Names.Conflicts()
	st.Deliver, st.Dispatch = n.Deliverers.Status(), n.Dispatchers.Status()
	n.describePorts(&st)
	n.surveyCluster(&st)
	return st
}

func (n *Node) describeStore() *admin.JetStream {
	js := admin.StoreFaults(n.Engine)
	js.StoreDir, js.SyncInterval = n.storeDir(), n.Config().JetStream.SyncInterval
	js.Streams = append(n.describeStreams(), js.Streams...)
	es, wr := n.Engine.Stats(), n.Engine.Written()
	js.OpenStores, js.Damage = es.OpenStores, admin.Damage(n.Engine.Damage())
	js.Log = admin.WAL{
		Bytes: es.WALBytes, Budget: es.WALBudget, Records: es.WAL.Records, Batches: es.WAL.Batches,
		Written: es.WAL.Bytes, Syncs: es.WAL.Syncs, LastSync: es.WAL.LastSync,
		Stalled: es.WAL.Stall.Current, Waiting: es.WAL.Stall.Op,
	}
	js.Written = admin.Written{Since: wr.Since, Messages: wr.Messages, Log: wr.Log, Files: wr.Files, Amplification: wr.Amplification()}
	return js
}

// describeStreams describes the streams that are not offline.
func (n *Node) describeStreams() []admin.Stream {
	serve := make(map[string]bool) // accounts that have JetStream
	for _, name := range n.Engine.Accounts() {
		serve[name] = true
	}
	list := []admin.Stream{}
	for _, s := range n.Engine.Streams() {
		state := s.DurableState()
		st := admin.Stream{
			Account: displayAccount(s.Account()), Name: s.Name(), Msgs: state.Msgs, Bytes: state.Bytes, First: state.First, Last: state.Last,
			CompactionPostponed: s.CompactionPostponed(), Copies: copiesOf(s), Compressed: n.Engine.Compressed(s), Problems: s.ReaderProblems(),
		}
		if !serve[s.Account()] {
			st.State, st.Reason = "resting", fmt.Sprintf("account %s has no JetStream; enable it again, %s", s.Account(), n.moveRemedy())
		}
		for _, l := range s.Lost(0) {
			st.LostMsgs += l.Len()
		}
		list = append(list, st)
	}
	return list
}

// displayAccount returns an account's name for display, which is empty for the global account.
func displayAccount(name string) string {
	if name == broker.GlobalAccount {
		return ""
	}
	return name
}

// copiesOf describes a stream's mirror or sources for the status, if this node leads the stream.
func copiesOf(s *jetstream.Stream) (list []admin.Copy) {
	if !s.Leading() || s.SharedConfig().IsImport() { // the status lists imports separately
		return nil
	}
	kind := "source"
	if s.Config().Mirror != nil {
		kind = "mirror"
	}
	for _, c := range s.Copies() {
		about := admin.Copy{Kind: kind, Origin: escape.Line(c.Label()), Through: c.Position.Through, Lag: c.Lag, Skipped: c.Position.Skipped, Missed: c.Missed}
		if c.Error != nil {
			about.Error = escape.Line(c.Error.Description) // escape control characters, because the text may come from another server
		}
		about.Lost, about.Unseen, about.RecentlyMissed, about.PossibleRepeats = c.Lost, c.Unseen, c.Recent, c.Repeats
		about.MissedAt, about.RepeatedAt, about.LostAt = time.Unix(int64(c.MissedAt), 0), time.Unix(int64(c.RepeatedAt), 0), c.LostAt
		about.Cause, about.External = c.Cause, c.External != nil && c.External.APIPrefix != ""
		list = append(list, about)
	}
	return list
}
