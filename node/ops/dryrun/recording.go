package dryrun

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"petiole/internal/base/saved"
	"petiole/internal/base/subject"
	"petiole/internal/fleet/rule"
	"petiole/internal/nats/topic"
	"petiole/sync/reduce"
)

const (
	// maxLine has room for a payload of 1 MiB in which every byte is escaped.
	maxLine = 8 << 20

	lineForms = `write each message on one line, as {"subject":"plant.m1","time":"2027-02-09T09:00:00Z","payload":"21.5"}, or record them with mosquitto_sub -F %j`
	// mosquitto_sub -F %j cuts a payload at its first NUL.
	binaryForm = `record binary messages with mosquitto_sub -F '{"topic":"%t","tst":"%I","hex":"%x"}'`
)

// Recording is a dry run on files that have a message in each line of JSON. They may have any length.
type Recording struct {
	*Run
	filter string
	clock  int64 // the latest time so far
}

// NewRecording starts a dry run on the messages whose subjects match filter, or on all if that is empty.
func NewRecording(r *rule.Rule, filter string, show uint) (*Recording, error) {
	if filter != "" && !subject.Valid(filter) {
		return nil, fmt.Errorf("--subject %q is not a subject; write one such as plant.*.temp", filter)
	}
	rec := &Recording{Run: New(r, show), filter: cmp.Or(filter, ">")}
	rec.SetSelection(subject.SetOf(rec.filter))
	return rec, nil
}

// Read takes the messages of a file. Each arrives at the latest time so far, as it would in a stream.
func (r *Recording) Read(name string, in io.Reader) error {
	lines := bufio.NewScanner(saved.Reader(in))
	lines.Buffer(nil, maxLine+len("\r\n"))
	var early, latin1 oddCells
	line := 1
	for ; lines.Scan(); line++ {
		text := reduce.Repair(lines.Bytes()) // mosquitto_sub passes Latin-1 on
		if len(text) == 0 {
			continue
		}
		m, err := r.parse(text)
		if err != nil && saved.HasZeros(text) {
			return fmt.Errorf("line %d: %w", line, saved.ErrZeros)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w; %s", line, err, r.forms())
		}
		if !subject.Matches(r.filter, m.Subject) {
			continue
		}
		if !utf8.Valid(lines.Bytes()) {
			latin1.add(line, m.Subject)
		}
		if m.Time < r.clock {
			early.add(line, m.Subject)
		}
		r.clock = max(r.clock, m.Time)
		m.Seq, m.Time = r.report.Readings.Msgs+1, r.clock
		r.add(m, name+", line", uint64(line))
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return fmt.Errorf("line %d has more than %d MiB; %s", line, maxLine>>20, r.forms())
	}
	if early.count > 0 {
		r.note("%s: messages out of order, which arrive at the latest time before them: %d, first %s", name, early.count, early.first)
	}
	if latin1.count > 0 {
		r.note("%s: messages that are not UTF-8, and were read as Latin-1: %d, first %s; if an editor has saved the file, save it as UTF-8", name, latin1.count, latin1.first)
	}
	return lines.Err()
}

// forms says how to record messages for the rule.
func (r *Recording) forms() string {
	if r.reducer.Rule().Read == rule.Sparkplug {
		return binaryForm
	}
	return lineForms
}

// recorded is a line. mosquitto_sub writes Topic and Stamp in place of Subject and Time.
type recorded struct {
	Subject string  `json:"subject"`
	Topic   string  `json:"topic"`
	Time    literal `json:"time"`
	Stamp   literal `json:"tst"`
	Payload literal `json:"payload"`
	Hex     literal `json:"hex"` // in place of a binary Payload
}

// literal is the content of a JSON string, or the JSON of another value. It is empty for null.
type literal struct {
	text  string
	given bool
}

func (l *literal) UnmarshalJSON(value []byte) error {
	l.given = true
	if value[0] == '"' || bytes.Equal(value, []byte("null")) {
		return json.Unmarshal(value, &l.text)
	}
	l.text = string(value)
	return nil
}

func (r *Recording) parse(line []byte) (m reduce.Reading, err error) {
	var rec recorded
	if json.Unmarshal(line, &rec) != nil {
		return m, errors.New("it is not the JSON object of a message")
	}
	if rec.Subject == "" && topic.ValidName([]byte(rec.Topic)) {
		rec.Subject = string(topic.AppendSubject(nil, rec.Topic))
	}
	data := []byte(rec.Payload.text)
	if rec.Hex.given {
		data, err = hex.DecodeString(rec.Hex.text)
	}
	// Some versions of mosquitto_sub write a Z between the local time and its offset.
	stamp := cmp.Or(rec.Time.text, strings.Replace(strings.Replace(rec.Stamp.text, "Z+", "+", 1), "Z-", "-", 1))
	at, timed := reduce.ParseTime([]byte(stamp), time.UTC)
	switch {
	case !subject.ValidLiteral(rec.Subject):
		return m, errors.New(`it has no valid "subject" or "topic"`)
	case err != nil || rec.Hex.given && rec.Payload.given:
		return m, errors.New(`"hex" must have two digits for each byte, and replaces "payload"`)
	case !rec.Payload.given && !rec.Hex.given && rec.Topic == "":
		return m, errors.New(`it has no "payload"`)
	case !rec.Hex.given && r.reducer.Rule().Read == rule.Sparkplug:
		return m, errors.New(`it has no "hex"`)
	case stamp == "" && !needsArrivals(r.reducer.Rule()):
		at = r.clock
	case !timed:
		return m, errors.New(`it has no "time" in RFC 3339 from 1970 to 2199, or in Unix time from 1991 on`)
	}
	return reduce.Reading{Time: at, Subject: rec.Subject, Data: data}, nil
}
