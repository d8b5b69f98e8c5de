// Package report carries an edge's state to its hub, for the fleet view. An [Observer] sends
// reports when something has changed, and a [Collector] keeps the latest ones at the hub.
package report

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/unstored"
	"petiole/sync/frame"
	"petiole/sync/internal/display"
)

// An edge reports the facts that the hub cannot see: each export's backlog, the disk, the clock and
// recent errors. An export that keeps up needs no reports, so they cost an idle or quiet link
// nothing.

// document is a report about the edge itself or about one of its exports. A later one replaces it.
type document struct {
	// Export is the export's position in the edge's configuration, from 1; 0: the edge itself. Other documents have negative numbers.
	Export int           `json:"n"`
	Status *fleet.Export `json:"-"` // see wireDocument
	// Sending is how many of the export's messages stored at the hub came from the stream that is
	// being sent. The hub replaces this number with its own current count, so mere progress needs
	// no new report.
	Sending *uint64 `json:"sending,omitempty"`

	Disk   *fleet.Disk   `json:"disk,omitempty"`
	Clock  time.Time     `json:"clock,omitzero"` // the edge's wall clock
	Zone   int           `json:"zone,omitempty"` // its offset from UTC, in seconds
	Errors []fleet.Error `json:"errors,omitempty"`
	Live   []fleet.Live  `json:"live,omitempty"` // the live subjects that are off or have dropped messages

	Imports []importReport `json:"imports,omitempty"`
	Budget  *fleet.Budget  `json:"budget,omitempty"`

	MQTTLoss    *fleet.MQTTLoss `json:"mqtt_loss,omitempty"`
	FailingCopy string          `json:"failing_copy,omitempty"`
	SharesLog   bool            `json:"logs,omitempty"`

	Unstored   []unstored.Entry `json:"unstored,omitempty"`
	Conditions []condition      `json:"conditions,omitempty"`

	Rows       *int        `json:"rows,omitempty"` // how many exports the edge reports
	Watermarks *watermarks `json:"marks,omitempty"`

	Below *fleet.Below `json:"below,omitempty"`
	Entry *periodEntry `json:"entry,omitempty"`

	at time.Time // when the edge observed the export or the conditions
}

// wireDocument is a document on the link. It has only the edge's part of an export, so no edge can write the hub's.
type wireDocument struct {
	document
	Status *fleet.ExportReport `json:"export,omitempty"`
}

func (r *document) marshal() ([]byte, error) {
	w := wireDocument{document: *r}
	if r.Status != nil {
		w.Status = &r.Status.ExportReport
	}
	return json.Marshal(&w)
}

func (r *document) unmarshal(b []byte) error {
	var w wireDocument
	if err := json.Unmarshal(b, &w); err != nil {
		return err
	}
	*r = w.document
	if w.Status != nil {
		r.Status = &fleet.Export{ExportReport: *w.Status}
	}
	return nil
}

// topicFinish is the request that follows an edge's last report. Its response is empty.
const topicFinish = "report.finish"

// Limits of a report.
const (
	maxErrors    = 3
	maxErrorText = 400 // bytes
)

// How urgently a change must be reported to the hub.
const (
	unchanged = iota
	minor     // sent only when the link is sending packets anyway
	urgent    // sent soon
)

const (
	// urgentPause and minorPause are the minimum intervals between reports, for urgent and for
	// minor changes. With these values the hub learns of a lagging export within 5 s, including the
	// time that the edge needs to detect it.
	urgentPause = time.Second
	minorPause  = 4 * time.Second
	// maxDelay is how long a message may stay unacknowledged before its export counts as behind.
	maxDelay = 2 * time.Second
	// busySteps is the number of consecutive observations with arriving packets above which a link
	// counts as busy. A single ping and its response span fewer, so they do not make an idle link
	// look busy.
	busySteps = 3
	// clockRefresh is the interval at which the clock is reported again, because it may drift.
	clockRefresh = time.Hour
)

// changeSince returns the urgency of the change from r0 to r.
func (r *document) changeSince(r0 *document) int {
	if r0 == nil {
		return urgent
	}
	if r.Status != nil && r.Status.Raw() {
		return max(readingsChange(r0, r), sourcesChange(r0, r), auditChange(r0.Status, r.Status))
	}
	if r.Status != nil {
		return max(
			exportChange(r0.Status, r.Status), ledgerChange(r0, r), sourcesChange(r0, r),
			auditChange(r0.Status, r.Status), residualsChange(r0.Status.ResidualCopies, r.Status.ResidualCopies))
	}
	was := r0.Clock.Add(r.Clock.Sub(r0.Clock)) // the time that the wall clock would show if it had not been set; Sub uses the monotonic clock
	set := r.Clock.Round(0).Sub(was.Round(0)).Abs()
	entries := max(
		liveChange(r0.Live, r.Live), importsChange(r0.Imports, r.Imports),
		budgetChange(r0.Budget, r.Budget), mqttChange(r0.MQTTLoss, r.MQTTLoss),
		unstoredChange(r0.Unstored, r.Unstored))
	if (r.FailingCopy == "") != (r0.FailingCopy == "") { // the text may contain a changing number
		return urgent
	}
	sameText := func(a, b fleet.Error) bool { return a.Text == b.Text }
	roomChanged := r.Disk.Full != r0.Disk.Full || r.Disk.Limit != r0.Disk.Limit
	recurred := len(r.Errors) > 0 && len(r0.Errors) > 0 && !r.Errors[0].Time.Equal(r0.Errors[0].Time)
	switch {
	case r.SharesLog != r0.SharesLog, roomChanged, !slices.EqualFunc(r.Errors, r0.Errors, sameText):
		return urgent
	case differs(float64(r0.Disk.Free), float64(r.Disk.Free), 20), r.Disk.Size != r0.Disk.Size,
		recurred, set > time.Second, r.Clock.Sub(r0.Clock) > clockRefresh:
		return max(minor, entries)
	}
	return entries
}

func exportChange(a, b *fleet.Export) int {
	redefined := a.Stream != b.Stream || a.To != b.To || !a.Set().Equal(b.Set())
	newTrouble := a.Error != b.Error || !a.Occurred.Equal(b.Occurred) || a.Paused != b.Paused
	newLoss := (a.Lost == 0) != (b.Lost == 0) || !a.Uncounted.Equal(b.Uncounted)
	newBacklog := (a.Waiting == 0) != (b.Waiting == 0) || differs(float64(a.Waiting), float64(b.Waiting), 8)
	switch {
	case redefined, newTrouble, newLoss, newBacklog, a.KnownDamage != b.KnownDamage:
		return urgent
	case b.Paused != "" && a.Slack > 0 && b.LastMessage.Sub(a.LastMessage) > a.Slack:
		return urgent
	case b.Paused != "" && a.Lost == b.Lost: // its backlog grows all the time, and reports would spend the bytes that the pause saves
		return unchanged
	case a.Waiting != b.Waiting, a.Lost != b.Lost, !a.Oldest.Equal(b.Oldest),
		differs(a.Comes, b.Comes, 8):
		return minor
	}
	return unchanged
}

// slack returns by how much the last message of a paused export may advance before it is reported
// again. It grows with the backlog's age, so that a long pause costs few reports.
func slack(x *fleet.Export) time.Duration {
	if x.Paused == "" || x.LastMessage.IsZero() {
		return 0
	}
	age := x.LastMessage.Sub(cmp.Or(x.Oldest, x.LastMessage))
	return min(max(age/8, 5*time.Second), 15*time.Minute).Truncate(time.Second)
}

// ledgerChange returns how urgently a change of an export's message counts must be reported. New
// losses and refusals are urgent, unless they add little to those of the last minute.
func ledgerChange(r0, r *document) int {
	a, b := r0.Status.Counts(), r.Status.Counts()
	if r0.Sending != nil && r.Sending != nil {
		a.Stored, b.Stored = a.Stored-*r0.Sending, b.Stored-*r.Sending
	}
	a.Waiting, b.Waiting = 0, 0
	startedOrStopped := (r0.Sending == nil) != (r.Sending == nil)
	repeatsOverdue := a.Repeated != b.Repeated && r.at.Sub(r0.at) > time.Minute
	switch {
	case startedOrStopped, r0.Status.Epoch != r.Status.Epoch, r0.Status.Restore != r.Status.Restore,
		r0.Status.Provisional != r.Status.Provisional, a.Stored != b.Stored:
		return urgent
	case differs(float64(a.Repeated), float64(b.Repeated), 8), repeatsOverdue:
		return urgent // a repeat causes no batch that a report could accompany
	case a == b:
		return unchanged
	}
	news := func(a, b fleet.Count) bool {
		afterPause := b.Last.Sub(a.Last) > time.Minute
		return differs(float64(a.Msgs), float64(b.Msgs), 8) || a.Unknown != b.Unknown || afterPause
	}
	later := b.Alarms()
	for i, c := range a.Alarms() {
		if news(*c, *later[i]) {
			return urgent
		}
	}
	return minor
}

// differs reports whether b differs from a by more than a/n.
func differs(a, b, n float64) bool { return max(a-b, b-a)*n > max(a, 0) && a != b }

// reporter decides which documents to send, and when. It has no clock and does no I/O.
type reporter struct {
	sent map[int]*document // the last document sent, by export number
	last time.Time         // time of the last report
	owed time.Time         // since when a change waits to be reported; zero if none does
}

// overdue reports whether a change has waited for longer than limit.
func (t *reporter) overdue(now time.Time, limit time.Duration) bool {
	return !t.owed.IsZero() && now.Sub(t.owed) > limit
}

// next returns those documents in state that should be sent now. along says that the link is
// sending packets anyway, so minor changes can be sent too.
func (t *reporter) next(now time.Time, state []*document, along bool) (send []*document) {
	worst := unchanged
	for _, r := range state {
		if how := r.changeSince(t.sent[r.Export]); how > unchanged {
			send = append(send, r)
			worst = max(worst, how)
		}
	}
	if worst == unchanged {
		t.owed = time.Time{}
	} else if t.owed.IsZero() {
		t.owed = now
	}
	pause := now.Sub(t.last)
	canWait := worst == minor && (!along || pause < minorPause)
	if worst == unchanged || canWait || pause < urgentPause {
		return nil
	}
	if t.sent == nil {
		t.sent = map[int]*document{}
	}
	for _, r := range send {
		t.sent[r.Export] = r
	}
	t.last, t.owed = now, time.Time{}
	return send
}

// final returns those documents in state whose counts the hub lacks, however small the change is.
func (t *reporter) final(state []*document) []*document {
	return slices.DeleteFunc(state, func(r *document) bool {
		sent := t.sent[r.Export]
		switch {
		case r.changeSince(sent) > unchanged:
			return false
		case r.Status == nil:
			return true
		case r.Status.Raw():
			return r.Status.Counts() == sent.Status.Counts()
		}
		return r.Status.Waiting == sent.Status.Waiting
	})
}

// encode returns the document as JSON. It drops details until the result fits a report.
func (r *document) encode() []byte {
	brief := *r
	brief.Clock = r.Clock.Truncate(time.Millisecond).UTC()
	r = &brief
	for {
		b, err := r.marshal()
		if err == nil && len(b) <= frame.MaxReport {
			return b
		}
		short := *r
		switch {
		case r.Status != nil && len(r.Status.Subjects)+len(r.Status.Except) > 0:
			x := *r.Status
			if len(x.Except) > 0 {
				x.Except = x.Except[:len(x.Except)/2]
			} else {
				x.Subjects = x.Subjects[:len(x.Subjects)/2]
			}
			short.Status = &x
		case r.Status != nil && r.Status.Sources.HasNames():
			x := *r.Status
			x.Sources = x.Sources.WithoutNames()
			short.Status = &x
		case r.Status != nil && r.Status.Error != "":
			x := *r.Status
			x.Error = display.Shorten(x.Error, len(x.Error)/2)
			short.Status = &x
		case r.Status != nil && r.Status.Reduce != "":
			x := *r.Status
			x.Reduce = display.Shorten(x.Reduce, len(x.Reduce)/2)
			short.Status = &x
		case len(r.Unstored) > 0:
			short.Unstored = r.Unstored[:len(r.Unstored)-1]
		case len(r.Conditions) > 1:
			short.Conditions = shorten(r.Conditions)
		case len(r.Imports) > len(r.Live):
			short.Imports = r.Imports[:len(r.Imports)-1]
		case len(r.Live) > 0:
			short.Live = r.Live[:len(r.Live)-1]
		case len(r.Errors) > 0:
			short.Errors = r.Errors[:len(r.Errors)-1]
		case r.FailingCopy != "":
			short.FailingCopy = ""
		default:
			return nil // only names longer than any valid stream name get here
		}
		r = &short
	}
}
