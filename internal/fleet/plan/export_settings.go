package plan

import (
	"errors"
	"iter"
	"reflect"
	"strings"
)

// ExportSettings says how an export treats its messages. Plans, the configuration and the link embed
// it, so a new field reaches all of them. A zero field selects the default.
//
// A field's JSON name is also its key in a configuration file. A plan's hash depends on the fields' order.
type ExportSettings struct {
	Prefix   string   `json:"prefix,omitempty"` // the hub prepends it to subjects
	Origin   bool     `json:"origin,omitempty"` // the hub adds headers that say where messages came from
	Keep     Duration `json:"keep,omitempty"`   // how long the edge keeps messages after the hub has stored them
	OnFull   OnFull   `json:"on_full,omitempty"`
	Outbox   bool     `json:"outbox,omitempty"` // a work queue removes what the hub has stored, unless a consumer waits for it
	Priority Priority `json:"priority,omitempty"`
	Schedule Schedule `json:"schedule,omitempty"`
	Reduce   string   `json:"reduce,omitempty"` // a rule, by which the edge sends only changes or summaries
	// DuplicateWindow is how long the capture stream remembers a Nats-Msg-Id.
	DuplicateWindow Duration `json:"duplicate_window,omitempty"`
}

// OnFull says what a stream's limits do to messages that the hub does not have yet. The default is
// Reject for a stream that the edge has created for the export, and otherwise DropOldest.
type OnFull string

// Policies for a full stream.
const (
	Reject     OnFull = "reject"      // refuse new messages; unsent ones do not expire
	DropOldest OnFull = "drop_oldest" // remove the oldest messages, and report the loss
)

// Validate checks that the settings are safe to store and to show. [Export.CheckRule] checks the rule,
// and package config whether an edge can apply the values.
func (s ExportSettings) Validate() error {
	if !printable(s.Prefix) || !printable(string(s.Keep)) || !printable(string(s.OnFull)) || !printable(string(s.DuplicateWindow)) {
		return errors.New("its prefix, keep, on_full or duplicate_window is too long or has control characters")
	}
	return errors.Join(s.Priority.validate(), s.Schedule.validate())
}

// Given yields the key and the value of each setting that is not zero. All texts have the type string.
func (s ExportSettings) Given() iter.Seq2[string, any] {
	return func(yield func(string, any) bool) {
		for field, v := range reflect.ValueOf(s).Fields() {
			key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			value := v.Interface()
			if v.Kind() == reflect.String {
				value = v.String()
			}
			if !v.IsZero() && !yield(key, value) {
				return
			}
		}
	}
}

// Or returns s, with the value of other for each setting that is zero.
func (s ExportSettings) Or(other ExportSettings) ExportSettings {
	for field, v := range reflect.ValueOf(&s).Elem().Fields() {
		if v.IsZero() {
			v.Set(reflect.ValueOf(other).FieldByIndex(field.Index))
		}
	}
	return s
}

// Common returns the settings on which s and other agree.
func (s ExportSettings) Common(other ExportSettings) ExportSettings {
	for field, v := range reflect.ValueOf(&s).Elem().Fields() {
		if !reflect.DeepEqual(v.Interface(), reflect.ValueOf(other).FieldByIndex(field.Index).Interface()) {
			v.SetZero()
		}
	}
	return s
}
