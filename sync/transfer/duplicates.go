package transfer

import (
	"fmt"
	"time"

	"petiole/sync/export"
)

// Duplicates says for how long an export's stream recognizes a repeated message.
type Duplicates struct {
	Wanted time.Duration `json:"wanted_ns"` // the export's setting
	Window time.Duration `json:"window_ns"` // the stream's, which differs if a client has created it
	Span   time.Duration `json:"span_ns"`   // shorter than Window while the number of IDs is at its bound
}

// String returns the note of `export ls`.
func (d *Duplicates) String() string {
	text := fmt.Sprint("recognizes repeats for ", d.Span.Round(time.Second))
	switch {
	case d.Span < d.Window:
		text += ", because it keeps only the newest IDs"
	case d.Window < d.Wanted:
		text += ", because duplicate_window does not change your own stream: use `nats stream edit --dupe-window`"
	}
	return text
}

// duplicates returns nil unless the export has the setting, or the number of IDs shortens the window.
// A stream that it only drains takes no repeats.
func (x *exporter) duplicates(src export.Source) *Duplicates {
	s, ok := src.(interface {
		DuplicateSpan() (window, span time.Duration)
	})
	if !ok || x.conf.Results || x.draining() {
		return nil
	}
	window, span := s.DuplicateSpan()
	if x.conf.DuplicateWindow == "" && span == window {
		return nil
	}
	return &Duplicates{x.conf.DuplicateWindow.Value(), window, span}
}
