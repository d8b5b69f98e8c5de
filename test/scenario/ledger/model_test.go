package ledger

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

// fate says what has become of a message, as far as the edge can know it.
type fate uint8

const (
	waiting fate = iota
	stored
	lost
	superseded
)

// message is a published message that the edge has acknowledged.
type message struct {
	subject string
	stream  string // the edge's stream that holds the message; seq is its sequence there
	seq     uint64
	large   bool // the message is too large for the hub's streams, which reject it
	fate    fate
	to      string      // the hub's stream, if it has stored or rejected the message
	cause   fleet.Cause // the cause, if the message is lost
}

func payload(id int, large bool) []byte {
	if large {
		return fmt.Appendf(nil, "%-*s", 2*hubMaxMsg, payload(id, false))
	}
	return fmt.Appendf(nil, "<#%d#>", id)
}

func idOf(data []byte) int { return must(strconv.Atoi(string(bytes.Trim(data, "<#> ")))) }

// model tracks what becomes of each message by looking into the streams of edge and hub. It shares
// no code with the ledger that it checks.
type model struct {
	messages map[int]*message
	refused  uint64
	// stored holds, for each hub stream, its number of messages when the edge last heard from the
	// hub. The messages that uncounted counts for that stream are subtracted.
	stored, uncounted map[string]uint64
	// base holds the counts of lost and refused messages from before this model was started.
	base fleet.Ledger
	// blurred is true if only the total of the losses is checked, not the count for each cause. For
	// example, when a lost message reappears, the ledger may subtract it from another cause.
	blurred bool
	// unsure counts the deleted messages of VALUES that have just turned up at the hub. The edge may
	// take them for superseded ones that the hub lacks, and go on counting them as lost.
	unsure uint64
	// wentBack is true once the hub has lost data.
	wentBack bool
}

func newModel() *model {
	return &model{messages: map[int]*message{}, stored: map[string]uint64{}, uncounted: map[string]uint64{}}
}

// exportOf returns the export that covers a subject, if there is one.
func exportOf(exports []transfer.Export, subject string) (transfer.Export, bool) {
	named := map[string]string{"r": "RING", "k": "VALUES", "l": "VALUES", "m": "COPY"}[subject]
	i := slices.IndexFunc(exports, func(x transfer.Export) bool {
		return slices.Contains(x.Subjects, subject) || named != "" && x.Stream == named
	})
	if i < 0 {
		return transfer.Export{}, false
	}
	return exports[i], true
}

// follow updates each message's state (waiting, stored, lost or superseded) from the streams.
// removal is the cause of any removals by the last action.
func (m *model) follow(s *shop, st *link.EdgeStatus, removal fleet.Cause) {
	atEdge, atHub, counts := map[int]bool{}, map[int]string{}, map[string]uint64{}
	s.edge.messages(func(_ string, id int) { atEdge[id] = true })
	s.hub.messages(func(stream string, id int) {
		if atHub[id] != "" && m.messages[id] != nil {
			failf("the hub has message %d twice", id)
		}
		atHub[id] = stream
		counts[stream]++
	})
	heard, through := map[string]bool{}, map[string]uint64{}
	for _, x := range st.Exports {
		through[x.Stream], through[x.To] = x.Through, x.Through
		if x.Active {
			heard[x.To], m.stored[x.To] = true, counts[x.To]-m.uncounted[x.To]
		}
	}
	for id, msg := range m.messages {
		x, exported := exportOf(s.exports, msg.subject)
		was := msg.fate
		lose := func(cause fleet.Cause) { msg.fate, msg.cause = lost, cause }
		switch {
		case heard[atHub[id]]:
			msg.fate, msg.to = stored, atHub[id]
		case s.pause != notPaused && heard[x.To] && atEdge[id] && msg.seq > through[x.To] && msg.to == x.To && (was == stored || was == lost && m.wentBack):
			msg.fate = waiting // the hub has gone back, and the edge will send the message again
		case was == stored && heard[msg.to]:
			lose(fleet.HubRestored)
		case was == lost && msg.stream == "APP" && atEdge[id] && exported && msg.seq > through["APP"]:
			msg.fate = waiting // the lost message is still at the edge, and an export covers its subject again
		case was != waiting:
		case msg.large && heard[x.To] && s.pause == notPaused && (atEdge[id] || removal != fleet.Deleted):
			lose(fleet.Rejected)
			msg.to = x.To
		case !atEdge[id] && msg.stream == "VALUES" && removal != fleet.Deleted:
			msg.fate = superseded
		case !atEdge[id]:
			lose(removal)
		case msg.stream == "APP" && !exported:
			lose(fleet.Unexported)
		}
		switch {
		case was != lost || msg.fate == lost:
		case msg.cause != fleet.Dropped && msg.cause != fleet.Deleted:
			m.blurred = true
		case msg.stream == "VALUES":
			m.unsure++
		}
	}
}

// hubGoesBack is called when the hub loses data. The edge may then resend messages that the hub had
// rejected, so if there are any, only the total of the losses can be checked.
func (m *model) hubGoesBack() {
	m.wentBack = true
	for _, msg := range m.messages {
		m.blurred = m.blurred || msg.large
	}
}

// sum adds up the ledgers of the exports. It counts messages lost by the deletion of a hub stream
// as lost by a restore of the hub. The two causes look the same if the hub's backup is older than
// the stream.
func sum(exports []fleet.Export) (all fleet.Ledger) {
	for i := range exports {
		l := exports[i].Counts()
		all.Add(&l)
	}
	all.Lost[fleet.HubRestored].Msgs += all.Lost[fleet.HubDeleted].Msgs
	all.Lost[fleet.HubDeleted].Msgs = 0
	return all
}

// verify compares the edge's ledgers with the model. If each count matches, every acknowledged
// message is accounted for as stored, waiting or lost.
func (m *model) verify(edge *fleet.Edge) {
	want := m.base
	want.Refused.Msgs += m.refused
	for _, msg := range m.messages {
		switch msg.fate {
		case waiting:
			want.Waiting++
		case lost:
			want.Lost[msg.cause].Msgs++
		}
	}
	got := sum(edge.Exports)
	if n, least := got.Lost.Total().Msgs, want.Lost.Total().Msgs; n > least && n-least <= m.unsure {
		m.base.Lost[fleet.Deleted].Msgs += n - least
		want.Lost[fleet.Deleted].Msgs += n - least
	}
	m.unsure = 0
	if got.PossibleDuplicates.Msgs > 0 {
		failf("the edge has %s", describe(&got))
	}
	for _, c := range got.Alarms() {
		if c.Last.After(time.Now()) && !c.Recent(time.Now()) {
			failf("a count in the future raises no alarm: %+v", c.Last)
		}
	}
	if got.Waiting != want.Waiting || got.Lost.Total().Msgs != want.Lost.Total().Msgs || got.Refused.Msgs != want.Refused.Msgs {
		failf("the edge has %s, the model %s", describe(&got), describe(&want))
	}
	for c := range got.Lost {
		if !m.blurred && got.Lost[c].Msgs != want.Lost[c].Msgs {
			failf("causes differ: the edge has %s, the model %s", describe(&got), describe(&want))
		}
	}
	for _, x := range edge.Exports {
		if l := x.Counts(); l.Stored != m.stored[x.To] {
			failf("%s has stored %d messages, and the edge has %s", x.To, m.stored[x.To], describe(&l))
		}
	}
}

// noFuture checks that no time of a ledger lies ahead.
func noFuture(l *fleet.Ledger) {
	for _, c := range l.Alarms() {
		if c.Last.After(time.Now()) || c.Heard.After(time.Now()) {
			failf("a count lies in the future: %+v", c)
		}
	}
}

func describe(l *fleet.Ledger) string {
	return fmt.Sprintf("%d stored, %d waiting, %q", l.Stored, l.Waiting, l.Details())
}

// agree compares the hub's ledgers with the edge's. A restored edge may have forgotten some losses.
// The edge's ledgers must count the damaged messages as stored.
func agree(hub, edge *fleet.Edge, restored, paused bool, damaged map[int]string) {
	want, got := sum(edge.Exports), sum(hub.Exports)
	for _, x := range hub.Exports {
		if x.Carried != nil {
			carried := sum([]fleet.Export{{Ledger: x.Carried}})
			want.Add(&carried)
		}
	}
	for _, to := range damaged {
		if slices.ContainsFunc(hub.Exports, func(x fleet.Export) bool {
			return x.To == to && x.Counts().Stored+x.Counts().Lost[fleet.HubDamaged].Msgs > 0
		}) {
			want.Stored--
			want.Lost[fleet.HubDamaged].Msgs++
		}
	}
	for _, x := range hub.Exports { // the hub counts for a refused export, which cannot know what the hub has lost
		missing := x.Missing
		if x.Error == "" && !x.Retired {
			missing = 0
		}
		for _, c := range []fleet.Cause{fleet.HubDeleted, fleet.HubRestored, fleet.HubDamaged} {
			n := min(missing, want.Stored, got.Lost[c].Msgs-min(got.Lost[c].Msgs, want.Lost[c].Msgs))
			missing, want.Stored, want.Lost[c].Msgs = missing-n, want.Stored-n, want.Lost[c].Msgs+n
		}
	}
	// A paused export reports its backlog only when that has changed by an eighth.
	if paused && 8*(max(got.Waiting, want.Waiting)-min(got.Waiting, want.Waiting)) <= got.Waiting {
		want.Waiting = got.Waiting
	}
	noFuture(&got)
	differs := func(got, want fleet.Count) bool { return got.Msgs < want.Msgs || got.Msgs > want.Msgs && !restored }
	wrong := got.Stored != want.Stored || got.Waiting != want.Waiting || differs(got.Refused, want.Refused)
	for c := range got.Lost {
		wrong = wrong || differs(got.Lost[c], want.Lost[c])
	}
	if wrong {
		failf("the hub has %s, the edge %s", describe(&got), describe(&want))
	}
	if got.Lost.Total().Msgs+got.Refused.Msgs > 0 && !hub.Act {
		failf("the hub has %s, and asks for no attention", describe(&got))
	}
}
