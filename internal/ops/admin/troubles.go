package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/access/accounts"
	"petiole/internal/escape"
	"petiole/internal/fleet"
)

// Troubles returns all problems, severe ones first. It is the one list behind `status`, `status
// --check` and the metric petiole_problems.
func (st *Status) Troubles() []Trouble {
	list, others := []Trouble{}, []Trouble{}
	severe := func(format string, args ...any) {
		list = append(list, Trouble{Severe: true, Text: fmt.Sprintf(format, args...)})
	}
	other := func(format string, args ...any) {
		others = append(others, Trouble{Text: fmt.Sprintf(format, args...)})
	}
	if l := st.LeafNodes; l != nil {
		if l.TooLargeFor != "" {
			other("a message was too large for leaf node %s, which stalls a mirror or a consumer that needs it: raise max_payload at both ends", escape.Line(l.TooLargeFor))
		}
		if l.TooManySubsWith != "" {
			other("subscriptions miss messages, because the leaf-node connection to %s has too many: raise max_subscriptions at the accepting server, and subscribe again", escape.Line(l.TooManySubsWith))
		}
		if l.Namesakes != "" {
			other("two leaf nodes have the name %s, and keep disconnecting each other: give each a server_name of its own", escape.Line(l.Namesakes))
		}
		if l.LostFor != "" {
			other("messages were lost with the leaf-node connection to %s: check that server and the network, and copy with a stream what must arrive", escape.Line(l.LostFor))
		}
		if l.StoresTwice != "" {
			other("stream %s stores messages twice, from an edge's export and from its remote: put their subjects into the remote's deny_exports and deny_imports; the log names one", escape.Line(l.StoresTwice))
		}
		if l.SharedUpload != "" {
			other("the hub gets messages on %s from several edges, because a remote brings them to each: put these subjects into deny_imports of each edge's remote", escape.Line(l.SharedUpload))
		}
		for _, x := range l.Excluded {
			other("leaf node %s", x.Text())
		}
		for i := range l.Remotes {
			if !l.Remotes[i].Connected {
				other("remote %s", l.Remotes[i].Text())
			}
		}
	}
	if m := st.MQTT; m != nil && m.Held > 0 {
		other("%s; `status` names the last refusal", m.HeldText())
	}
	if m := st.MQTT; m != nil && m.Stalled != nil {
		other("MQTT client %s gets nothing through while it repeats a message that the server refuses: %s", escape.Line(m.Stalled.ClientID), escape.Line(m.Stalled.Reason))
	}
	if m := st.MQTT; m != nil && m.LockedOut != nil {
		other("MQTT client %s is refused: %s", escape.Line(m.LockedOut.ClientID), escape.Line(m.LockedOut.Reason))
	}
	for _, text := range st.unknownImports() {
		other("%s", text)
	}
	if m := st.MQTT; m != nil && m.Loss != nil {
		if advice := m.Loss.Advice(m.Loss.Last); !slices.ContainsFunc(st.Attention, func(a Attention) bool { return strings.HasSuffix(a.Advice, advice) }) {
			other("mqtt: %s", advice)
		}
	}
	if js := st.JetStream; js != nil {
		if js.Log.Stalled > 0 {
			severe("the disk does not answer, for %s so far (%s): nothing is acknowledged until it does", js.Log.Stalled.Round(time.Second), js.Log.Waiting)
		}
		if js.Space.Full {
			severe("the disk is full, messages are refused until there is room: %s", js.Space.Reason)
		}
		if js.Limit != "" {
			severe("messages are refused, because streams have reached their limit: raise %s, or delete or purge streams", js.Limit)
		}
		for i := range js.Streams {
			for _, c := range js.Streams[i].Copies {
				if c.Error != "" {
					other("stream %s does not copy %s: %s", js.Streams[i].Label(), c.Origin, c.Error)
				}
				if c.RecentlyMissed > 0 {
					other("stream %s %s", js.Streams[i].Label(), fleet.CopyMisses(c.RecentlyMissed, c.Origin))
				}
				if c.PossibleRepeats > 0 {
					other("stream %s %s", js.Streams[i].Label(), fleet.CopyRepeats(c.PossibleRepeats, c.Origin))
				}
				if c.Lost > 0 {
					other("stream %s was restored, and has lost up to %d messages that %s removed once they were copied: publish them again", js.Streams[i].Label(), c.Lost, c.Origin)
				}
			}
			for _, text := range js.Streams[i].Problems {
				other("stream %s %s", js.Streams[i].Label(), text)
			}
			switch s := &js.Streams[i]; s.State {
			case "":
			case "resting":
				other("stream %s rests: %s", s.Label(), s.Reason)
			default:
				severe("stream %s is out of service: %s", s.Label(), s.Reason)
			}
		}
	}
	if st.Edges != nil && st.Edges.Down != "" {
		severe("%s", st.Edges.Down)
	}
	for _, t := range slices.Concat(st.Problems, st.ClusterTroubles()) {
		if t.Severe {
			list = append(list, t)
		} else {
			others = append(others, t)
		}
	}
	if st.Refused != nil {
		for _, reason := range st.Refused.Reasons {
			other("the previous configuration is in force, because the reload failed: %s", reason)
		}
	}
	for i := range st.Sinks {
		s := &st.Sinks[i]
		for _, text := range s.Problems {
			other("sink %s: %s", accounts.Label(s.Account, s.Name), text)
		}
	}
	for _, text := range st.NameConflicts {
		other("%s", text)
	}
	for _, advice := range st.HubAdvice {
		other("hub: %s", advice)
	}
	for _, a := range st.Attention {
		if a.Stream != "" {
			other("stream %s: %s", a.Stream, a.Advice)
		} else if !a.Shared {
			other("edge %s: %s", a.Edge, a.Advice)
		}
	}
	return append(list, others...)
}

// ClusterTroubles lists what is wrong with replicas, routes and gateways.
func (st *Status) ClusterTroubles() (list []Trouble) {
	if st.Replication != nil {
		list = append(list, st.Replication.Troubles...)
	}
	if st.Cluster != nil {
		for _, m := range st.Cluster.Missing {
			remedy := "start it, or correct `routes`"
			if m.Discovered {
				remedy = "start it; if it has left for good, this ends in a minute"
			}
			list = append(list, Trouble{Text: fmt.Sprintf("no node is connected at %s (%s): %s", m.Addr, m.Reason, remedy)})
		}
	}
	if g := st.Gateways; g != nil {
		for _, m := range g.Missing {
			list = append(list, Trouble{Text: fmt.Sprintf("cluster %s is not connected (%s): check the network and `gateways`; if it is gone for good, remove it from `gateways` and restart each node", m.Cluster, m.Reason)})
		}
		list = append(list, g.Troubles...)
	}
	return list
}

// unknownImports describes the imports whose writes MQTT cannot tell from other messages.
func (st *Status) unknownImports() (list []string) {
	for i := range st.Imports {
		if im := &st.Imports[i]; im.SubjectsUnknown && st.MQTT != nil {
			list = append(list, fmt.Sprintf("import %s has not learned its subjects from the hub yet, so MQTT messages for it are acknowledged "+
				"and not stored: give the import a filter, or wait for the hub", im.Stream))
		}
	}
	return list
}

// HeldText describes the messages that Held counts.
func (m *MQTT) HeldText() string {
	plural := "s"
	if m.Held == 1 {
		plural = ""
	}
	return fmt.Sprintf("%d MQTT message%s cannot be acknowledged until a stream has room or is back", m.Held, plural)
}

// Text says why the server is refused, and what to do.
func (x ExcludedLeaf) Text() string {
	return fmt.Sprintf("%s is refused: all servers of its cluster must join node %s; list all nodes in its remote", escape.Line(x.Name), x.Node)
}

// Text describes the remote and its connection.
func (r *LeafRemote) Text() string {
	text := escape.Line(r.URL)
	if r.Account != "" {
		text += " of account " + r.Account
	}
	switch {
	case r.Connected:
		return fmt.Sprintf("%s, connected for %s", text, time.Since(r.Since).Round(time.Second))
	case r.Error != "":
		return text + ", not connected: " + escape.Line(r.Error)
	}
	return text + ", not connected"
}
