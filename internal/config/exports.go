package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/config/input"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/guard"
)

const (
	acceptsStream   = "a stream name: no blanks, dots, wildcards or slashes"
	acceptsExport   = "{ subjects: [...], to: NAME } or { stream: NAME, to: NAME }"
	acceptsSubjects = "a subject such as \"pos.>\", or a list of subjects"
)

// exportKeys returns the keys of an export. They check the values of files, plans and the hub's flags.
func exportKeys(e *Export) []key {
	return []key{
		{names: []string{"subjects", "subject"}, accepts: acceptsSubjects, set: exportSubjectsKey(&e.Subjects)},
		{names: []string{"except"}, accepts: acceptsSubjects, set: exportSubjectsKey(&e.Except)},
		{names: []string{"stream"}, accepts: acceptsStream, set: nonEmpty(&e.Stream)},
		{names: []string{"to"}, accepts: acceptsStream, set: nonEmpty(&e.To)},
		{names: []string{"keep"}, accepts: `a duration such as "7d" or "12h"`, set: planDurationKey(&e.Keep, plan.NoKeep)},
		{names: []string{"duplicate_window"}, accepts: `a duration such as "2d"`, set: planDurationKey(&e.DuplicateWindow, plan.NoDuplicateWindow)},
		{names: []string{"on_full"}, accepts: "reject or drop_oldest", set: enumKey((*string)(&e.OnFull), string(plan.Reject), string(plan.DropOldest))},
		{names: []string{"outbox"}, accepts: "true or false", set: boolKey(&e.Outbox)},
		{names: []string{"prefix"}, accepts: `the beginning of a subject, such as "store-42"`, set: prefixKey(&e.Prefix)},
		{names: []string{"origin"}, accepts: "true or false", set: boolKey(&e.Origin)},
		{names: []string{"priority"}, accepts: acceptsPriority, set: priorityKey(&e.Priority)},
		scheduleKey(&e.Schedule),
		expectKey(&e.Expect),
		expectEachKey(&e.ExpectEach),
		reduceKey(&e.Reduce),
		{names: []string{"raw_to"}, accepts: acceptsStream, set: nonEmpty(&e.RawTo)},
		{names: []string{"account"}, accepts: "the name of one of `accounts`", set: accountKey(&e.Account)},
	}
}

// Set returns the subjects that the export selects. It is empty for the export of a stream.
func (e *Export) Set() subject.Set { return subject.Captured(e.Subjects, e.Except) }

// SetAmong is [Export.Set] without the subjects that a leading wildcard leaves to its account's other exports.
func (e *Export) SetAmong(exports []Export) subject.Set {
	set := e.Set()
	for i := 0; i < len(exports) && set.Yields(); i++ {
		if exports[i].Account == e.Account {
			set = set.YieldTo(exports[i].Subjects)
		}
	}
	return set
}

// exports decodes the edge's list of exports.
func (c *Config) exports(d *decoder, v value, _ string) {
	var exports exportList
	d.list(v, func(item value) { exports.add(d, item) })
	c.Exports = exports.list
	if n := len(c.Exports); n > exportdata.MaxExports {
		d.warnings = append(d.warnings, &Problem{
			File: v.file, Line: v.line, Key: v.key,
			What:   fmt.Sprintf("%d streams are exported, a hub accepts %d per edge at a time: the others wait", n, exportdata.MaxExports),
			Remedy: "export fewer, or run a second edge",
		})
	}
}

// exportList collects the exports of one file or plan.
type exportList struct {
	list  []Export
	named []bool // for each export, whether `to` was given explicitly
}

// add decodes an export, and appends it unless it conflicts with an earlier one.
func (l *exportList) add(d *decoder, item value) {
	var e Export
	if name, ok := d.text(item); ok { // the short form, such as exports: [READINGS]
		e.Stream = name
	} else if !d.block(item, exportKeys(&e)) {
		return
	}
	d.omitParents(item, &e)
	d.checkPlaceholders(item, &e)
	d.warnTypo(item, cmp.Or(input.CheckStreams(e.Stream), input.CheckStreams(e.To), input.CheckStreams(e.RawTo)), "")
	own := e.To != ""
	if !own {
		e.To = e.Stream
	}
	defaults := d.exportDefaults
	defaults.Origin = defaults.Origin && !item.hasKey("origin")
	e.ExportSettings = defaults.Fill(e.planned())
	if !d.export(item, &e) {
		return
	}
	for i := range l.list {
		if !d.compatibleExport(item, &e, &l.list[i], own && l.named[i]) {
			return
		}
	}
	if d.passes(item, e.CheckRule(l.list)) {
		l.list, l.named = append(l.list, e), append(l.named, own)
	}
}

// omitParents removes the "a" of "topic a/#" where it would make the export invalid: beside a rule's
// pattern, and as an exception that is no part of the subjects.
func (d *decoder) omitParents(item value, e *Export) {
	x := e.planned()
	if parent := x.OmitParent(); parent != "" {
		e.Subjects = x.Subjects
		d.warn(item, plan.OmittedParent(parent), fmt.Sprintf("write %q to say so, and export the parent by itself if devices use it", x.Subjects[0]))
	}
	e.Except = slices.DeleteFunc(slices.Clone(e.Except), func(s string) bool {
		return slices.Contains(x.Except, s+".>") && !subject.AnyOverlap(e.Subjects, []string{s})
	})
}

// passes reports whether err is nil. Otherwise it records the error, which has the form "cause; remedy".
func (d *decoder) passes(item value, err error) bool {
	if err != nil {
		what, remedy, _ := strings.Cut(err.Error(), "; ")
		d.fail(item, what, "", remedy)
	}
	return err == nil
}

// export validates one export, without comparing it with the other exports.
func (d *decoder) export(item value, e *Export) bool {
	switch {
	case len(e.Subjects) > 0 && e.Stream != "":
		d.fail(item, "names subjects and a stream", acceptsExport, "keep one of them: a stream for the subjects is found or created automatically")
	case len(e.Subjects) > 0 && e.To == "":
		d.fail(item, "to is missing", acceptsExport, "name the stream of the hub that gets the messages")
	case len(e.Subjects) == 0 && e.Stream == "":
		d.fail(item, "subjects is missing", acceptsExport, "name what is to be exported")
	case e.Stream != "" && !ValidStreamName(e.Stream):
		d.fail(item, show(e.Stream)+" cannot be a stream", acceptsStream, "")
	case !ValidStreamName(e.To):
		d.fail(item, show(e.To)+" cannot be a stream", acceptsStream, "")
	case e.RawTo != "" && !ValidStreamName(e.RawTo):
		d.fail(item, show(e.RawTo)+" cannot be a stream", acceptsStream, "")
	default:
		return d.capturable(item, e.Subjects) && d.passes(item, e.planned().CheckExcept())
	}
	return false
}

// planDurationKey is ownDurationKey for a setting that a plan may have. It stores the canonical spelling,
// or none for the word "none".
func planDurationKey(to *plan.Duration, none plan.Duration) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		if text, _ := v.raw.(string); strings.EqualFold(text, "none") {
			*to = none
			return
		}
		var got time.Duration
		ownDurationKey(&got, time.Second)(d, v, accepts)
		*to = plan.DurationOf(got)
	}
}

// prefixKey returns a function that decodes and stores a subject prefix.
func prefixKey(to *string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		text, ok := d.text(v)
		if !ok || len(text) > 255 || !subject.ValidLiteral(text) || strings.HasPrefix(text, "$") {
			d.wrong(v, accepts)
			return
		}
		d.warnTypo(v, input.CheckPrefix(text), "")
		*to = text
	}
}

// capturable checks that a stream can capture the subjects: they must not overlap each other or the
// server's API.
func (d *decoder) capturable(item value, subjects []string) bool {
	for i, s := range subjects {
		one := subject.Captured([]string{s}, nil)
		if s == ">" && !d.placeholders { // for a fleet file, the hub warns when it adds the export
			d.warn(item, plan.AnswersRequests, "if clients send requests here, leave their subjects out with `except`")
		}
		for _, space := range guard.ServerSpaces {
			if one.Overlaps(subject.SetOf(space)) {
				d.fail(item, fmt.Sprintf("%s would capture requests to the server, such as %s", show(s), show(space)), "", "begin the subject with a word of your own, such as \"pos.>\"")
				return false
			}
		}
		for _, other := range subjects[:i] {
			if one.Overlaps(one.Part(other)) {
				remedy := "keep the wider one"
				if !one.Contests(one.Part(other)) {
					remedy = "export the one with the leading wildcard to another stream of the hub"
				}
				d.fail(item, fmt.Sprintf("subjects %s and %s overlap", show(other), show(s)), "", remedy)
				return false
			}
		}
	}
	return true
}

// compatibleExport checks that e does not conflict with an earlier export. named is true if both
// have an explicit `to`.
func (d *decoder) compatibleExport(item value, e, other *Export, named bool) bool {
	switch {
	case other.Account != e.Account:
		if other.To == e.To && !named {
			d.fail(item, fmt.Sprintf("streams of two accounts would become one at the hub, %q", e.To), "", "give each a name of its own there with `to`")
			return false
		}
	case e.Stream != "" && other.Stream == e.Stream:
		d.fail(item, fmt.Sprintf("stream %q is exported twice", accounts.Label(e.Account, e.Stream)), "", "keep one of them")
		return false
	case len(e.Subjects) > 0 && len(other.Subjects) > 0:
		if other.To == e.To {
			d.fail(item, fmt.Sprintf("subjects go to %q twice", e.To), "", "put all of them into one export")
			return false
		}
		for _, s := range e.Subjects {
			for _, o := range other.Subjects {
				if subject.Overlaps(s, o) && e.Set().Part(s).Contests(other.Set().Part(o)) {
					d.fail(item, fmt.Sprintf("subjects %s and %s of two exports overlap", show(o), show(s)), "", "keep them in only one export: a message goes to one stream of the hub. `except` leaves a part out of the wider one")
					return false
				}
			}
		}
	}
	return true
}
