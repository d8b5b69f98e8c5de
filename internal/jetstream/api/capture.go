package api

import (
	"maps"
	"strings"
	"time"

	"petiole/internal/base/subject"
)

// The metadata of a capture stream, which the edge creates to store an export's subjects. Clients cannot set it.
const (
	// MetaExport marks the stream. Its value names the hub's stream.
	MetaExport = "petiole.export"
	// MetaExcept lists the patterns that the stream leaves out, separated by blanks.
	MetaExcept = "petiole.except"
	// MetaBounded is "true" if the export has set the duplicate window, whose IDs are then bounded in number.
	MetaBounded = "petiole.bounded_window"
)

// DefaultDuplicates is the duplicate window of a stream whose configuration names none.
const DefaultDuplicates = 2 * time.Minute

// HeaderClock holds the edge's clock, in messages whose timestamp is stuck ahead of it.
const HeaderClock = "Edge-Clock"

// HeaderExportTime holds the time that an export sends in place of such a timestamp. A sink's key includes the
// time, so the messages of older releases, which have only [HeaderClock], keep theirs. The hub removes this header.
const HeaderExportTime = "Petiole-Clock"

// ReasonExcepted is what a trace says about a message that a capture stream leaves out.
const ReasonExcepted = "its export leaves the subject out, by `except` or for another export"

// IsCapture reports whether the stream is a capture stream.
func (c *StreamConfig) IsCapture() bool { return c.Metadata[MetaExport] != "" }

// Intake returns the subjects whose messages the stream takes.
func (c *StreamConfig) Intake() subject.Set {
	if !c.IsCapture() {
		return subject.SetOf(c.Subjects...)
	}
	set := subject.Captured(c.Subjects, nil)
	if len(c.Subjects) == 1 && c.Subjects[0] == c.Name { // the placeholder of a closed one must not overlap ">"
		set.Subjects = nil
	}
	if except := c.Metadata[MetaExcept]; except != "" {
		set.Except = strings.Split(except, " ")
	}
	return set
}

// SetIntake sets the subjects of a capture stream.
func (c *StreamConfig) SetIntake(set subject.Set) {
	c.Subjects = set.Subjects
	c.SetMetadata(MetaExcept, strings.Join(set.Except, " "))
}

// BoundedWindow returns the duplicate window if an export has set it, and otherwise 0.
func (c *StreamConfig) BoundedWindow() time.Duration {
	if c.Metadata[MetaBounded] == "" || !c.IsCapture() {
		return 0
	}
	return c.Duplicates
}

// SetBoundedWindow sets the duplicate window of a capture stream. 0 restores the default, but leaves a
// window that a client has set.
func (c *StreamConfig) SetBoundedWindow(window time.Duration) {
	switch {
	case window > 0:
		c.Duplicates = window
		c.SetMetadata(MetaBounded, "true")
	case c.BoundedWindow() > 0:
		c.Duplicates = 0
		c.SetMetadata(MetaBounded, "")
	}
}

// SetMetadata sets a key, or removes it if value is "". It copies the map, which configurations share.
func (c *StreamConfig) SetMetadata(key, value string) {
	meta := map[string]string{}
	maps.Copy(meta, c.Metadata)
	meta[key] = value
	if value == "" {
		delete(meta, key)
	}
	c.Metadata = meta
}

// DropCaptureMetadata removes the keys of a capture stream from a client's configuration.
func (c *StreamConfig) DropCaptureMetadata() {
	for _, key := range []string{MetaExport, MetaExcept, MetaBounded} {
		delete(c.Metadata, key)
	}
}
