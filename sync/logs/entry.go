package logs

import (
	"context"
	"encoding"
	"fmt"
	"hash/crc32"
	"log/slog"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/fleet"
	"petiole/internal/nats/access/secret"
)

// entry is a log record at the edge. It keeps its attributes apart, because the policy at the time
// of sending decides which of them cross.
type entry struct {
	fleet.LogLine        // Text is the constant message
	Attrs         []attr `json:"attrs,omitempty"`
	Stack         string `json:"stack,omitempty"`
	// Fatal is set if the entry has ended the program. It is equal for equal causes.
	Fatal string `json:"fatal,omitempty"`
}

// rank orders entries by their claim to room, in the outbox and on the link.
type rank int

const (
	rankWarning rank = iota // any client can cause these
	rankError
	rankFatal
)

func (e *entry) rank() rank {
	switch {
	case e.Fatal != "":
		return rankFatal
	case e.Level == slog.LevelError.String():
		return rankError
	}
	return rankWarning
}

// kind is equal for entries of which one may stand for the others.
func (e *entry) kind() string { return e.Text + e.Fatal }

// varying matches the addresses and counters that differ between two failures with one cause.
var varying = lazyregexp.New(`\b(0x[0-9a-f]+|\d+)\b`)

// fingerprint returns a value for [entry.Fatal]. calls is the stack of the goroutine that has failed.
func fingerprint(version, reason, calls string) string {
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(version+varying().ReplaceAllString(reason, "")+calls)))
}

type attr struct {
	Key   string `json:"key"`
	Value string `json:"value"`
	Plain bool   `json:"plain,omitempty"` // a number or the like, which names no subject
}

// maxValue bounds the bytes of an attribute in memory.
const maxValue = 2 * maxLine

// textAttr shortens a long value by whole words, because a mask would miss half a secret.
func textAttr(key, value string) attr {
	if len(value) > maxValue {
		value = value[:strings.LastIndexByte(value[:maxValue], ' ')+1] + "…"
	}
	return attr{Key: key, Value: strings.Clone(value)} // the value may alias a larger buffer
}

// size estimates the entry's memory in bytes.
func (e *entry) size() int {
	n := 128 + len(e.Text) + len(e.Stack)
	for _, a := range e.Attrs {
		n += 40 + len(a.Value)
	}
	return n
}

// masked returns a copy without secrets.
func (e entry) masked(m masker) entry {
	e.Attrs = slices.Clone(e.Attrs)
	for i, a := range e.Attrs {
		switch {
		case namesSecret(a.Key):
			e.Attrs[i].Value = secret.Redacted
		case !a.Plain:
			e.Attrs[i].Value = m.mask(a.Value)
		}
	}
	return e
}

// view is a policy with all secrets that the process has had, since earlier lines may hold earlier ones.
type view struct {
	share, strict bool
	hub           Hub
	masker        masker
}

// announcement matches nats-server's lines about listeners, the only messages that hold an address.
var announcement = lazyregexp.New(`^((?:Listening for|Starting) .*) on \S+$`)

// line returns what the hub may see of an entry.
func (v *view) line(e entry) fleet.LogLine {
	line := e.LogLine
	if v.strict {
		line.Text = announcement().ReplaceAllString(line.Text, "$1")
	}
	for _, a := range e.masked(v.masker).Attrs {
		if v.strict && !a.Plain {
			continue
		}
		if quoted := strconv.Quote(a.Value); a.Value == "" || strings.ContainsAny(quoted, ` =\`) {
			a.Value = quoted
		}
		line.Text += " " + a.Key + "=" + a.Value
	}
	line.Text = cut(line.Text, maxLine)
	if e.Stack != "" {
		line.Text += "\n" + e.Stack
	}
	for lineCost(line) > MaxBatch-BatchOverhead { // JSON has escaped much of it
		line.Text = cut(line.Text, len(line.Text)*7/8)
	}
	return line
}

// handler passes records to a Recorder. It leaves out debug and trace lines, which hold payloads.
type handler struct {
	r      *Recorder
	attrs  []attr
	prefix string // of the open groups
}

func (h handler) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }

func (h handler) Handle(_ context.Context, r slog.Record) error {
	e := newEntry(r.Time, r.Level.String(), r.Message, slices.Clone(h.attrs)...)
	for a := range r.Attrs {
		e.Attrs = appendAttr(e.Attrs, h.prefix, a)
	}
	h.r.add(e, r.Level >= slog.LevelWarn)
	return nil
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.attrs = slices.Clone(h.attrs)
	for _, a := range attrs {
		h.attrs = appendAttr(h.attrs, h.prefix, a)
	}
	return h
}

func (h handler) WithGroup(name string) slog.Handler {
	h.prefix += name + "."
	return h
}

func newEntry(at time.Time, level, message string, attrs ...attr) entry {
	return entry{Time: at.UTC().Truncate(time.Millisecond), Level: level, Text: message, Attrs: attrs}
}

func appendAttr(to []attr, prefix string, a slog.Attr) []attr {
	switch v := a.Value.Resolve(); v.Kind() {
	case slog.KindGroup:
		for _, member := range v.Group() {
			to = appendAttr(to, prefix+a.Key+".", member)
		}
		return to
	case slog.KindString, slog.KindAny:
		return append(to, textAttr(prefix+a.Key, textOf(v)))
	default:
		return append(to, attr{Key: prefix + a.Key, Value: v.String(), Plain: true})
	}
}

// textOf renders a value as the edge's own log does, unless the value limits what may be shared.
func textOf(v slog.Value) string {
	switch x := v.Any().(type) {
	case interface{ Shareable() string }:
		return x.Shareable()
	case encoding.TextMarshaler:
		if p := reflect.ValueOf(x); p.Kind() == reflect.Pointer && p.IsNil() {
			break
		}
		if text, err := x.MarshalText(); err == nil {
			return string(text)
		}
	case []byte: // as numbers, its bytes would pass the mask
		return string(x)
	}
	return v.String()
}
