package plan

import (
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/rule"
)

// A hub publishes the messages of a delivered stream. So an edge without a prefix could publish on any subject,
// such as another plant's commands. This file says which subjects its plans explain.

// Sent returns the subjects of the messages that the export sends, without its prefix.
// It is empty for the export of a stream.
func (x Export) Sent() subject.Set {
	r, err := rule.Parse(x.Reduce)
	if err != nil || r.Tokens == nil && r.Read != rule.Sparkplug {
		return x.Set()
	}
	var results subject.Set
	for _, s := range x.Subjects {
		results.Subjects = append(results.Subjects, r.Pattern(s))
	}
	return results
}

// Backlog is the subjects of an export that a plan has narrowed or ended. The edge may still have such messages.
type Backlog struct {
	Subjects []string  `json:"subjects"`
	Except   []string  `json:"except,omitempty"`
	Until    time.Time `json:"until"`
}

const (
	// BacklogLasts is how long the hub expects the messages of a [Backlog].
	BacklogLasts = 35 * 24 * time.Hour
	maxBacklogs  = 64
)

// BacklogsAfter returns an edge's backlogs once the exports next have replaced before.
func BacklogsAfter(backlogs []Backlog, before, next []Export, now time.Time) []Backlog {
	backlogs = slices.DeleteFunc(slices.Clone(backlogs), func(b Backlog) bool { return now.After(b.Until) })
	for _, x := range WithUnreduced(before) {
		sent := x.Sent()
		goesOn := func(y Export) bool { return y.To == x.To && y.Sent().Covers(sent) }
		if x.Stream == "" && x.Prefix == "" && !slices.ContainsFunc(WithUnreduced(next), goesOn) {
			backlogs = append(backlogs, Backlog{sent.Subjects, sent.Except, now.Add(BacklogLasts)})
		}
	}
	return backlogs[max(len(backlogs)-maxBacklogs, 0):]
}

// Scope returns the subjects that an edge may send to a stream of the hub. It returns nil if it may send any:
// the hub adds a prefix, only the edge knows the subjects, or the right to write the stream comes from no export.
func Scope(exports []Export, backlogs []Backlog, to string, now time.Time) (scope []subject.Set) {
	for _, x := range WithUnreduced(exports) {
		switch {
		case x.To != to:
		case x.Stream != "" || x.Prefix != "":
			return nil
		default:
			scope = append(scope, x.Sent())
		}
	}
	for _, b := range backlogs {
		if scope != nil && !now.After(b.Until) {
			scope = append(scope, subject.Captured(b.Subjects, b.Except))
		}
	}
	return scope
}
