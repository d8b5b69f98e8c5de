package app

import (
	"fmt"
	"os"
	"slices"
	"time"

	"petiole/internal/access/accounts"
	"petiole/internal/broker"
	"petiole/internal/escape"
	"petiole/internal/fleet"
	"petiole/internal/jetstream"
	"petiole/internal/ops/admin"
)

// adminStatus returns the status for the admin socket. While the node starts or stops, it returns
// an error that says so.
func (n *Node) adminStatus() (admin.Status, error) {
	since := func(t time.Time) time.Duration { return time.Since(t).Round(time.Second) }
	if began := n.leaving.Load(); began != nil {
		return admin.Status{}, fmt.Errorf("%s has been stopping for %s: it is flushing messages to clients and closing the store", n.program.Program, since(*began))
	}
	if n.Ready() == 0 {
		return admin.Status{}, fmt.Errorf("%s has been starting for %s: it is recovering its store", n.program.Program, since(n.start))
	}
	return n.Status(), nil
}

// Status describes the node as it is now.
func (n *Node) Status() admin.Status { return n.status(n.describeMQTT()) }

// status describes the node, with mqtt as the part about MQTT.
func (n *Node) status(mqtt *admin.MQTT) admin.Status {
	link, settled := n.awaitLink()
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
		MQTT:       mqtt,
		Problems:   n.problems(),
	}
	for _, w := range n.Config().Warnings {
		st.ConfigWarnings = append(st.ConfigWarnings, w.String())
		if w.Serious {
			st.Problems = append(st.Problems, admin.Trouble{Text: w.String()})
		}
	}
	st.ConfigWarnings = append(st.ConfigWarnings, ListenerWarnings(n.Config())...)
	consent := n.Config().Consent()
	st.SharesLog, st.UpgradeKeys = consent.Logs, consent.Upgrades
	if n.Engine != nil {
		js := &admin.JetStream{StoreDir: n.storeDir(), SyncInterval: n.Config().JetStream.SyncInterval, Streams: []admin.Stream{}}
		serve := make(map[string]bool) // accounts that have JetStream
		for _, name := range n.Engine.Accounts() {
			serve[name] = true
		}
		for _, s := range n.Engine.Streams() {
			state := s.DurableState()
			st := admin.Stream{
				Account: displayAccount(s.Account()), Name: s.Name(), Msgs: state.Msgs, Bytes: state.Bytes, First: state.First, Last: state.Last,
				CompactionPostponed: s.CompactionPostponed(), Copies: copiesOf(s), Compressed: n.Engine.Compressed(s),
			}
			if !serve[s.Account()] {
				st.State, st.Reason = "resting", fmt.Sprintf("account %s has no JetStream; enable it again, %s", s.Account(), n.moveRemedy())
			}
			for _, l := range s.Lost(0) {
				st.LostMsgs += l.Len()
			}
			st.Problems = s.ReaderProblems()
			js.Streams = append(js.Streams, st)
		}
		for _, d := range n.Engine.OfflineStreams() {
			st := admin.Stream{Account: displayAccount(d.Account), Name: d.Name, State: "repairing", Reason: d.Reason}
			switch {
			case d.Quarantined:
				st.State = "quarantined"
			case d.Waiting:
				st.State = "waiting"
			}
			js.Streams = append(js.Streams, st)
		}
		es := n.Engine.Stats()
		js.OpenStores = es.OpenStores
		js.Log = admin.WAL{
			Bytes: es.WALBytes, Budget: es.WALBudget, Records: es.WAL.Records, Batches: es.WAL.Batches,
			Written: es.WAL.Bytes, Syncs: es.WAL.Syncs, LastSync: es.WAL.LastSync,
			Stalled: es.WAL.Stall.Current, Waiting: es.WAL.Stall.Op,
		}
		wr := n.Engine.Written()
		js.Written = admin.Written{
			Since: wr.Since, Messages: wr.Messages, Log: wr.Log, Files: wr.Files, Amplification: wr.Amplification(),
		}
		js.Space, js.Limit = admin.Space(n.Engine.Space()), n.Engine.ExceededLimit()
		js.Damage = admin.Damage(n.Engine.Damage())
		st.JetStream = js
	}
	if link != nil {
		link.Describe(&st)
	}
	if !settled {
		st.Problems = append(st.Problems, admin.Trouble{Text: "the link restarts to apply a change, so its state is unknown: if that lasts, check the disk"})
	}
	st.Sinks = n.Sinks()
	st.NameConflicts = n.Names.Conflicts()
	var reported []fleet.Stream
	if r, ok := n.Fleet(); ok {
		st.HubAdvice, reported = r.Advice, r.Hub.Streams
		st.Problems = append(st.Problems, strandedEdges(n.Config(), &r)...)
		if link != nil && link.Orphans != nil {
			for _, text := range link.Orphans(r.Edges) {
				st.Problems = append(st.Problems, admin.Trouble{Text: text})
			}
		}
		for _, x := range r.Refusing() {
			text := fmt.Sprintf("messages for %s are refused: raise the limits of stream %s, or let its backlog reach the hub", x.Label(), x.Stream)
			st.Problems = append(st.Problems, admin.Trouble{Severe: true, Text: text})
		}
		for i := range r.Edges {
			if e := &r.Edges[i]; e.Act {
				st.Attention = append(st.Attention, admin.Attention{Edge: e.Name, Advice: e.Advice, Shared: e.Shared})
				for _, advice := range r.FurtherLosses(e) {
					st.Attention = append(st.Attention, admin.Attention{Edge: e.Name, Advice: advice})
				}
			}
		}
		for _, s := range r.Hub.Streams {
			if advice := r.DamageAdvice(&s); advice != "" {
				st.Attention = append(st.Attention, admin.Attention{Stream: accounts.Label(s.Account, s.Name), Advice: advice})
			}
		}
	}
	n.describePorts(&st)
	if n.Engine != nil {
		st.Attention = append(st.Attention, recentDamage(n.Engine, reported)...)
	}
	n.surveyCluster(&st)
	return st
}

// recentDamage lists the streams that have lost messages to damage within the last day. It omits
// those that the report on a hub's edges has.
func recentDamage(e *jetstream.Engine, reported []fleet.Stream) (list []admin.Attention) {
	for _, s := range e.Streams() {
		var lost fleet.Count
		lost.Add(s.Damaged())
		same := func(r fleet.Stream) bool { return r.Name == s.Name() && r.Account == displayAccount(s.Account()) }
		if lost.Recent(time.Now()) && !slices.ContainsFunc(reported, same) {
			advice := fmt.Sprintf("Check the disk: damage has taken %s of its messages.", lost)
			list = append(list, admin.Attention{Stream: accounts.Label(s.Account(), s.Name()), Advice: advice})
		}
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
	if !s.Leading() || s.SharedConfig().Import != nil { // the status lists imports separately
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
		list = append(list, about)
	}
	return list
}
