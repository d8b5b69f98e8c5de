package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"petiole/cmd/internal/cli"
	"petiole/hub/tail"
	"petiole/internal/base/escape"
)

const (
	maxTailText   = 200 // characters of a payload, a subject or a name
	maxTailBinary = 16  // bytes
	maxTailColumn = 32  // a longer cell does not widen its column
)

// tailView prints the pages of `hub tail`.
type tailView struct {
	out, notes io.Writer
	json       bool

	shown                   int
	edgeWidth, subjectWidth int
	said                    map[string]time.Time // when each note last applied
}

// note prints a text, unless it has applied within the last minute.
func (v *tailView) note(now time.Time, text string) {
	if now.Sub(v.said[text]) > time.Minute {
		fmt.Fprintf(v.notes, "hub: %s\n", escape.Line(text))
	}
	v.said[text] = now
}

func (v *tailView) write(now time.Time, page *tail.Page) error {
	for _, text := range page.Notes {
		v.note(now, text)
	}
	for _, m := range page.Messages {
		v.edgeWidth = max(v.edgeWidth, min(utf8.RuneCountInString(m.Edge), maxTailColumn))
		v.subjectWidth = max(v.subjectWidth, min(utf8.RuneCountInString(m.Subject), maxTailColumn))
	}
	for _, m := range page.Messages {
		if err := v.writeMessage(now, &m); err != nil {
			return err
		}
		v.shown++
	}
	return nil
}

func (v *tailView) writeMessage(now time.Time, m *tail.Message) error {
	if v.json {
		return json.NewEncoder(escape.JSON(v.out)).Encode(m)
	}
	at, layout := m.Time.In(now.Location()), time.DateTime
	if at.Format(time.DateOnly) == now.Format(time.DateOnly) {
		layout = time.TimeOnly
	}
	payload := excerpt(m.Text)
	if m.Binary != nil {
		payload = fmt.Sprintf("(binary, %s) % .*x", cli.Bytes(uint64(len(m.Binary))), maxTailBinary, m.Binary)
	}
	edge, subject := excerpt(cmp.Or(m.Edge, "-")), excerpt(m.Subject)
	_, err := fmt.Fprintf(v.out, "%s  %-*s  %-*s  %s\n", at.Format(layout), v.edgeWidth, edge, v.subjectWidth, subject, payload)
	return err
}

// excerpt returns the start of a publisher's text, safe for a terminal.
func excerpt(text string) string {
	safe := escape.Line(text)
	if utf8.RuneCountInString(safe) <= maxTailText {
		return safe
	}
	return fmt.Sprintf("%.*s... (%s)", maxTailText, safe, cli.Bytes(uint64(len(text))))
}
