package storagetool

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/wal"
)

// Line is one line of a dump. It describes a log record, or a log segment's summary, which the dump
// calls a "note".
type Line struct {
	LSN    storage.LSN     // the record's LSN; for a segment summary, the LSN after the records that it covers
	Group  storage.GroupID // the record's group; 0 for a segment summary
	Stream string          // stream name; "(meta)" for the meta group, "" if no longer known
	Kind   string          // the command's kind; "malformed" or "kind N" if unreadable; or "note"
	Size   int             // record size in bytes
	Fields string          // the command's most important fields as text, or the contents of the segment summary
}

// DumpOptions select the records to dump.
type DumpOptions struct {
	From  storage.LSN     // first record; 0: the oldest
	Limit int             // maximum number of records; 0: all
	Group storage.GroupID // only this group's records; 0: all groups
}

var errEnough = errors.New("enough records")

// Dump calls fn for the log's records in order. Unless one group is selected, it also calls fn for
// the segment summaries. Dump stops at fn's first error and returns it. It skips damaged records,
// and reports the damage at the end with an error that wraps storage.ErrCorrupt.
func (s *Store) Dump(o DumpOptions, fn func(Line) error) error {
	known := map[storage.GroupID]string{}
	if records, err := s.streams(); err == nil {
		known = names(records) // if meta.db is unreadable, the dump shows only group IDs
	}
	n := 0
	info, err := wal.ScanSummaries(s.path("wal"), func(r wal.Record) error {
		var c command.StreamCreate
		if r.Group == storage.MetaGroup && c.Decode(r.Data) == nil {
			known[storage.GroupID(c.Group)] = c.Name // learn stream names from creation records too, because the catalog lacks deleted streams
			if c.Account != "" {
				known[storage.GroupID(c.Group)] = c.Account + "/" + c.Name
			}
		}
		if r.LSN < o.From || o.Group != 0 && r.Group != o.Group {
			return nil
		}
		if o.Limit > 0 && n == o.Limit {
			return errEnough
		}
		n++
		l := Line{LSN: r.LSN, Group: r.Group, Stream: known[r.Group], Size: len(r.Data)}
		l.Kind, l.Fields = describe(r.Data)
		return fn(l)
	}, func(note *wal.SegmentSummary) error {
		if note.Next < o.From || o.Group != 0 || o.Limit > 0 && n == o.Limit {
			return nil
		}
		return fn(Line{LSN: note.Next, Kind: "note", Fields: note.String()})
	})
	if errors.Is(err, errEnough) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(info.Damage...)
}

// describe formats a command as text.
func describe(b []byte) (kind, fields string) {
	kind, fields, err := fieldsOf(b)
	if err != nil {
		return "malformed", err.Error()
	}
	return kind, fields
}

func stamp(ns int64) string { return time.Unix(0, ns).UTC().Format("2006-01-02T15:04:05.000000000Z") }

func publish(c *command.Publish) string {
	s := fmt.Sprintf("subject %q header %d data %d time %s", c.Subject, len(c.Header), len(c.Data), stamp(c.Time))
	if len(c.Header) > 0 && time.Duration(c.Steady-c.Time).Abs() > time.Second { // the wall clock has jumped away from the engine's steady clock, so show both
		s += " steady " + stamp(c.Steady)
	}
	return s
}

func fieldsOf(b []byte) (kind, fields string, err error) {
	switch k := command.KindOf(b); k {
	case command.KindPublish:
		var c command.Publish
		err = c.Decode(b)
		return "publish", publish(&c), err
	case command.KindProduced:
		var c command.Produced
		err = c.Decode(b)
		if p := c.Producer; p.Name != "" {
			fields = fmt.Sprintf("producer %x sequence %d.%d floor %d.%d ", p.Name, p.Seq.Epoch, p.Seq.Count, p.Floor.Epoch, p.Floor.Count)
		}
		return "produced", fields + publish(&c.Publish), err
	case command.KindFast:
		var c command.Fast
		err = c.Decode(b)
		return "fast", fmt.Sprintf("batch %x %s", c.Batch, publish(&c.Publish)), err
	case command.KindBatch:
		var c command.Batch
		err = c.Decode(b)
		parts := []string{fmt.Sprintf("messages %d", len(c.Msgs))}
		for i := range c.Msgs {
			parts = append(parts, publish(&c.Msgs[i]))
		}
		return "batch", strings.Join(parts, "; "), err
	case command.KindDeleteMsg:
		c, err := command.DecodeDeletion(b)
		return "delete-msg", describeDeletion(c), err
	case command.KindPurge:
		var c command.Purge
		err = c.Decode(b)
		return "purge", fmt.Sprintf("subject %q below %d keep %d", c.Subject, c.Seq, c.Keep), err
	case command.KindSetConfig:
		var c command.SetConfig
		err = c.Decode(b)
		return "set-config", string(c.JSON), err
	case command.KindExpire:
		var c command.Expire
		err = c.Decode(b)
		if c.Aged != 0 {
			return "expire", fmt.Sprintf("now %s by the age clock %s below %d and %d more", stamp(c.Time), stamp(c.Aged), c.Below, len(c.Seqs)), err
		}
		return "expire", "now " + stamp(c.Now), err
	case command.KindLost:
		var c command.Lost
		err = c.Decode(b)
		return "lost", fmt.Sprintf("seq %d found %s", c.Seq, stamp(c.Time)), err
	case command.KindSkip:
		var c command.Skip
		err = c.Decode(b)
		return "skip", fmt.Sprintf("to seq %d and %d more decided %s", c.To, c.More, stamp(c.Time)), err
	case command.KindAcked:
		var c command.Acked
		err = c.Decode(b)
		return "acked", fmt.Sprintf("seq %d", c.Seq), err
	case command.KindSweep:
		var c command.Sweep
		if err = c.Decode(b); c.Removal != 0 {
			return "sweep", fmt.Sprintf("removal %d messages %d of subjects %q last %t", c.Removal, c.Remove, c.Subjects, c.Last), err
		}
		return "sweep", fmt.Sprintf("messages %d", c.Max), err
	case command.KindRules:
		var c command.Rules
		err = c.Decode(b)
		return "rules", fmt.Sprintf("number %d", c.Number), err
	case command.KindHold:
		var c command.Hold
		err = c.Decode(b)
		return "hold", fmt.Sprintf("of %s the hub has all up to %d, rules %d subjects %q", c.To, c.Through, c.Rules, c.Subjects), err
	case command.KindIngest, command.KindAnnotated, command.KindArrived, command.KindNested:
		var c command.Ingest
		err = c.Decode(b)
		return "ingest", fmt.Sprintf("edge %s incarnation %d seq %d to %d messages %d gaps %d", c.Edge, c.Incarnation, c.First, c.Through, len(c.Msgs), len(c.Gaps)), err
	case command.KindCopy:
		var c command.Copy
		err = c.Decode(b)
		return "copy", fmt.Sprintf("origin %s identity %q after seq %d through %d messages %d", c.Key, c.To.Origin, c.From.Through, c.To.Through, len(c.Msgs)), err
	case command.KindFire:
		var c command.Fire
		err = c.Decode(b)
		return "fire", fmt.Sprintf("schedule %d at %s after seq %d next %q", c.Schedule, stamp(c.Time), c.Previous, c.Next), err
	case command.KindLoad:
		var c command.Load
		err = c.Decode(b)
		return "load", fmt.Sprintf("messages %d through seq %d origins %d exports %d", len(c.Msgs), c.Through, len(c.Origins), len(c.Exports)), err
	case command.KindReduced:
		var c command.Reduced
		err = c.Decode(b)
		return "reduced", fmt.Sprintf("step %d results %d keys %d reset %t", c.Step, len(c.Msgs), len(c.State), c.Reset), err
	case command.KindMove:
		var c command.Move
		if err = c.Decode(b); err != nil {
			return "move", "", err
		}
		return "move", fmt.Sprintf("%v number %d index %d", c.Op, c.Number, c.Index), nil
	case command.KindEpoch:
		var c command.Epoch
		err = c.Decode(b)
		return "epoch", fmt.Sprintf("%x begins after seq %d", c.ID, c.Last), err
	case command.KindStreamSwap:
		var c command.StreamSwap
		err = c.Decode(b)
		return "swap", fmt.Sprintf("group %d replaces group %d", c.New, c.Old), err
	case command.KindStreamCreate, command.KindStreamOf:
		var c command.StreamCreate
		err = c.Decode(b)
		whose := ""
		if c.Account != "" {
			whose = fmt.Sprintf("account %q ", c.Account)
		}
		return "stream-create", whose + fmt.Sprintf("name %q group %d created %s config %s", c.Name, c.Group, stamp(c.Created), c.Config), err
	case command.KindStreamDelete:
		var c command.StreamDelete
		err = c.Decode(b)
		return "stream-delete", fmt.Sprintf("group %d", c.Group), err
	default:
		if command.IsSession(k) {
			return sessionFields(k, b)
		}
		if command.IsConsumer(k) {
			return consumerFields(k, b)
		}
		return fmt.Sprintf("kind %d", k), "not known to this program version", nil
	}
}

// sessionFields is fieldsOf for the commands of MQTT sessions.
func sessionFields(k command.Kind, b []byte) (kind, fields string, err error) {
	switch k {
	case command.KindSessionConnect:
		var c command.SessionConnect
		err = c.Decode(b)
		return "session-connect", fmt.Sprintf("client %q epoch %d expiry %d clean %t will %t", c.ClientID, c.Epoch, c.Expiry, c.Clean, c.Will != nil), err
	case command.KindSessionUpdate:
		var c command.SessionUpdate
		err = c.Decode(b)
		return "session-update", fmt.Sprintf("epoch %d received %d completed %d released %d opened %d unsubscribed %d subscribed %d",
			c.Epoch, c.Received, c.Completed, c.Released, len(c.Opened), len(c.Unsubscribed), len(c.Subscribed)), err
	case command.KindSessionClose:
		var c command.SessionClose
		err = c.Decode(b)
		return "session-close", fmt.Sprintf("epoch %d expiry %d will dropped %t", c.Epoch, c.Expiry, c.DropWill), err
	default:
		var c command.SessionSweep
		err = c.Decode(b)
		if len(c.Passed) > 0 {
			return "session-sweep", fmt.Sprintf("group %q passed %d", c.Group, c.Passed), err
		}
		return "session-sweep", fmt.Sprintf("bytes %d", c.Free), err
	}
}

// events names the kinds of command.ConsumerEvent.
var events = map[command.Kind]string{
	command.KindConsumerAck: "ack", command.KindConsumerNak: "nak", command.KindConsumerProgress: "progress",
	command.KindConsumerTerm: "term", command.KindConsumerExhausted: "exhausted", command.KindConsumerReset: "reset",
}

func consumerFields(k command.Kind, b []byte) (kind, fields string, err error) {
	switch k {
	case command.KindConsumerCreate:
		var c command.ConsumerCreate
		err = c.Decode(b)
		return "consumer-create", fmt.Sprintf("consumer %q config %s", c.Name, c.Config), err
	case command.KindConsumerDelete:
		var c command.ConsumerDelete
		err = c.Decode(b)
		return "consumer-delete", fmt.Sprintf("consumer %q", c.Name), err
	case command.KindConsumerState:
		var c command.ConsumerState
		err = c.Decode(b)
		return "consumer-state", fmt.Sprintf("consumer %q %d bytes", c.Name, len(c.State)), err
	case command.KindConsumerDelivered:
		var c command.ConsumerDelivered
		err = c.Decode(b)
		fields = fmt.Sprintf("consumer %q from consumer seq %d:", c.Name, c.DSeq)
		for _, r := range c.Ranges {
			fields += fmt.Sprintf(" seq %d to %d attempt %d", r.First, r.First+r.Count-1, r.Attempt)
		}
		return "delivered", fields, err
	default:
		var c command.ConsumerEvent
		err = c.Decode(b)
		return events[k], fmt.Sprintf("consumer %q seq %d consumer seq %d time %s", c.Name, c.Seq, c.DSeq, stamp(c.Time)), err
	}
}

func describeDeletion(c command.Deletion) string {
	switch c := c.(type) {
	case *command.ErasureDone:
		return "removed messages have been overwritten"
	case *command.EraseRemoved:
		return "all removed messages are to be overwritten"
	case *command.DeleteMsg:
		if c.Erase {
			return fmt.Sprintf("seq %d, to be overwritten", c.Seq)
		}
		return fmt.Sprintf("seq %d", c.Seq)
	}
	return ""
}
