package reduce

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/decimal"
	"petiole/internal/fleet/rule"
)

// soleField names the field of a tag, and of a rule without fields.
const soleField = "value"

// closeWindow sends the summary of an open window.
func (r *Reducer) closeWindow(e *entry, now int64, partial bool) {
	r.windows.remove(e)
	r.unpack(e)
	r.sendSummary(e, now, partial)
}

// sendSummary sends the summary of an unpacked window, and reports false if that has no data.
func (r *Reducer) sendSummary(e *entry, now int64, partial bool) bool {
	g, _ := parseKey(e.key) // Load has checked it
	r.counts.Open -= e.msgs
	r.counts.Summarised += e.msgs
	r.dirty = true
	if r.rule.Hold > 0 {
		r.settleHolds(e, g.start, partial)
	}
	if !slices.ContainsFunc(e.fields, e.shows) {
		return false
	}
	r.doubts.count(g, e.knownFlaws().doubts)
	partial = partial || e.knownFlaws().clockBack
	if partial {
		r.counts.Partial++
	}
	r.text = r.appendSummary(r.text[:0], g, &e.window, partial)
	r.emit(Result{Subject: g.subject, Header: e.header(r.rule.Read), Data: bytes.Clone(r.text), Time: now, Seq: e.seq})
	return true
}

// appendSummary writes the JSON itself, so that its bytes do not depend on the version of Go.
func (r *Reducer) appendSummary(b []byte, g group, w *window, partial bool) []byte {
	b = r.calendar.format(append(b, `{"start":"`...), g.start)
	b = append(r.calendar.format(append(b, `","end":"`...), w.end), '"')
	if w.count > 0 {
		b = strconv.AppendUint(append(b, `,"seq":`...), w.seq, 10)
	}
	switch {
	case r.rule.By == nil && !r.rule.Read.HasTags():
	case g.kind == byText:
		b = AppendString(append(b, `,"key":`...), g.by)
	case g.kind == byBool:
		b = strconv.AppendBool(append(b, `,"key":`...), g.by == "true")
	default:
		b = append(b, `,"key":null`...)
	}
	b = strconv.AppendUint(append(b, `,"count":`...), w.count, 10)
	if w.late > 0 {
		b = strconv.AppendUint(append(b, `,"late":`...), w.late, 10)
	}
	if partial {
		b = append(b, `,"partial":true`...)
	}
	b = append(b, `,"fields":{`...)
	for i := range w.fields {
		name := soleField
		if r.rule.Fields != nil {
			name = r.rule.Fields[i].Name()
		}
		if a := &w.fields[i]; w.shows(*a) {
			b = append(AppendString(b, name), ':')
			b = append(a.appendStats(b, r.rule, g.start, w.doubtful(i)), ',')
		}
	}
	return append(bytes.TrimSuffix(b, []byte(",")), "}}"...)
}

// shows reports whether the summary lists a field. It lists a held value whose time a wrong clock has taken,
// and a tag that has only a doubt.
func (w *window) shows(a aggregate) bool {
	return a.count > 0 || a.growth != (growth{}) || a.held.covered > 0 || w.knownFlaws().clockBack && a.held.holds() ||
		len(w.fields) == 1 && w.doubtful(0) != (decimal.Sum{})
}

func (a *aggregate) appendStats(b []byte, r *rule.Rule, start int64, doubtful decimal.Sum) []byte {
	stats := r.Stats
	if a.count == 0 {
		stats = 0
	}
	// With a time field, late readings can put any summary of a window first or last.
	when := func(stat rule.Stats, label string, at int64) {
		if stats&stat != 0 && r.Time != nil {
			b = append(time.Unix(0, start+at).In(r.Zone).AppendFormat(append(b, label...), time.RFC3339Nano), '"')
		}
	}
	exact := func(stat rule.Stats, label string, value decimal.Sum) {
		if stats&stat != 0 {
			b = value.Format(append(b, label...))
		}
	}
	b = strconv.AppendUint(append(b, `{"count":`...), a.count, 10)
	exact(rule.Min, `,"min":`, a.min.Sum())
	exact(rule.Max, `,"max":`, a.max.Sum())
	if stats&rule.Mean != 0 {
		b = strconv.AppendFloat(append(b, `,"mean":`...), a.sum.Mean(a.count), 'f', -1, 64)
	}
	exact(rule.Sum, `,"sum":`, a.sum)
	exact(rule.First, `,"first":`, a.first.Sum())
	when(rule.First, `,"first_at":"`, a.firstAt)
	exact(rule.Last, `,"last":`, a.last.Sum())
	when(rule.Last, `,"last_at":"`, a.lastAt)
	if stats&rule.Increase != 0 || a.growth != (growth{}) { // a correction has no reading
		b = a.growth.appendStats(b, doubtful)
	} else {
		b = appendDoubtful(b, doubtful)
	}
	if r.Hold > 0 {
		b = a.held.appendStats(b)
	}
	return append(b, '}')
}

// AppendString appends text as a JSON string, with only the escapes that JSON demands.
func AppendString(b []byte, text string) []byte {
	b = append(b, '"')
	for _, c := range []byte(text) {
		switch short := strings.IndexByte("\"\\\b\f\n\r\t", c); {
		case short >= 0:
			b = append(b, '\\', `"\bfnrt`[short])
		case c < ' ':
			b = fmt.Appendf(b, `\u%04x`, c)
		default:
			b = append(b, c)
		}
	}
	return append(b, '"')
}
