package tracker

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// Record is one key and its value in one of the tracker's key-value buckets.
type Record struct {
	Key   string    `json:"key"`
	Time  time.Time `json:"time"`
	Value []byte    `json:"value"` // nil deletes the key
}

// Buckets gives a [Tracker] access to the key-value buckets of one name.
type Buckets interface {
	// Read returns the records of each account's bucket. If it returns an error, it still returns
	// the records that it could read.
	Read() (map[string][]Record, error)
	// Write stores records atomically and durably, and creates the bucket if necessary. It returns
	// [api.ErrStreamNotFound] once if the bucket was deleted since the last call.
	Write(account string, records []Record) error
	// Deleted reports once that a bucket was deleted since it was read or written.
	Deleted() bool
}

// localBuckets implements Buckets on the local engine.
type localBuckets struct {
	engine  *jetstream.Engine
	stream  string                       // [Stream] or [CompletenessStream]
	written map[string]*jetstream.Stream // the stream of the bucket that was last read or written, by account
}

// Read implements Buckets.
func (l localBuckets) Read() (map[string][]Record, error) {
	all := map[string][]Record{}
	var errs []error
	for _, st := range l.engine.Streams() {
		if cfg := st.Config(); cfg.Name == l.stream && cfg.IsFleetBucket() {
			records, err := ReadBucket(st)
			all[st.Account()], errs = records, append(errs, err)
			l.written[st.Account()] = st
		}
	}
	return all, errors.Join(errs...)
}

// Deleted implements Buckets.
func (l localBuckets) Deleted() bool {
	before := len(l.written)
	maps.DeleteFunc(l.written, func(account string, st *jetstream.Stream) bool {
		now, _ := l.engine.StreamOf(account, l.stream)
		return now != st
	})
	return len(l.written) < before
}

// Write implements Buckets.
func (l localBuckets) Write(account string, records []Record) error {
	if now, _ := l.engine.StreamOf(account, l.stream); l.written[account] != nil && l.written[account] != now {
		delete(l.written, account)
		return api.ErrStreamNotFound
	}
	st, err := l.engine.EnsureStreamOf(account, BucketConfig(l.stream))
	if err != nil {
		return err
	}
	l.written[account] = st
	return WriteBucket(l.engine, st, records)
}

// BucketConfig returns the configuration of [Stream] or [CompletenessStream].
func BucketConfig(stream string) api.StreamConfig {
	about := "How the edges fare."
	if stream == CompletenessStream {
		about = "Which periods are complete."
	}
	return api.StreamConfig{
		Name: stream, Description: about + " Written by the hub.",
		MaxMsgsPer: 1, Discard: api.DiscardNew, AllowDirect: true, DenyDelete: true, DenyPurge: true, Replicas: 1,
		Metadata: map[string]string{jetstream.MetaIngest: "true", api.MetaFleet: "true"},
	}
}

// ErrForged means that a bucket is marked as the hub's own in its metadata, but holds records that
// a client has written. That can happen because clients can set the marker themselves, and can add
// subjects to the hub's bucket.
var ErrForged = errors.New("a client has written to it, so the hub ignores and replaces it; deny clients $JS.API.STREAM.CREATE and UPDATE for " + Stream + " and " + CompletenessStream)

func bucketOf(st *jetstream.Stream) string { return strings.TrimPrefix(st.Name(), "KV_") }

func subjectPrefix(st *jetstream.Stream) string { return "$KV." + bucketOf(st) + "." }

// ReadBucket returns the records of all keys that are not deleted, or [ErrForged].
func ReadBucket(st *jetstream.Stream) (records []Record, err error) {
	// While this loop reads, the hub may overwrite a key. That removes a message that the loop may
	// not have reached yet, and appends one that it may miss. So the loop repeats until no new
	// messages have arrived.
	values, prefix := map[string]Record{}, subjectPrefix(st)
	for read := uint64(0); err == nil; {
		last := st.State().Last
		if last <= read {
			break
		}
		err = st.RangeApplied(read+1, func(m storage.Message) bool {
			key, ok := strings.CutPrefix(m.Subject, prefix)
			delete(values, key)
			if ok && len(m.Header) == 0 {
				key = strings.Clone(key)
				values[key] = Record{key, time.Unix(0, m.Time), append([]byte{}, m.Data...)}
			}
			return true
		})
		read = last
	}
	byAge := func(a, b Record) int { return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.Key, b.Key)) }
	records = slices.SortedFunc(maps.Values(values), byAge)
	if st.Own() { // check for a client's messages only after reading, so that the check covers all records that were read
		records, err = nil, ErrForged
	}
	if err != nil {
		err = fmt.Errorf("bucket %s: %w", accounts.Label(st.Account(), bucketOf(st)), err)
	}
	return records, err
}

// writer is the edge name under which the hub writes to the bucket. The hub writes in batches, as
// an exporting edge does. That way many keys fit into one log record, and the stream needs no
// subjects.
const writer = "hub"

var writerUID = [16]byte([]byte(Bucket + "\x00\x00\x00"))

// deleted is the message header that marks a key of a key-value bucket as deleted (NATS ADR-8).
var deleted = []byte("NATS/1.0\r\nKV-Operation: DEL\r\n\r\n")

// WriteBucket stores records in a stream that this node leads. If calls overlap, one may fail.
func WriteBucket(e *jetstream.Engine, st *jetstream.Stream, records []Record) error {
	cfg := st.Config()
	if !cfg.IsFleetBucket() {
		return errors.New("a user's bucket has that name: recreate it under another name")
	}
	if st.Own() {
		return errors.Join(ErrForged, st.Delete()) // delete the bucket; the next write recreates it
	}
	if len(cfg.Subjects) > 0 || cfg.SubjectTransform != nil { // subjects would let clients write to the bucket, and a transform would change its keys
		if err := st.Reconfigure(func(c *api.StreamConfig) { c.Subjects, c.SubjectTransform = nil, nil }); err != nil {
			return err
		}
	}
	at, known := st.Position(writer, writerUID)
	if !known {
		at = command.Position{Incarnation: 1, Chain: exportdata.Seed(writerUID, 1, 1)}
	}
	in := command.Ingest{
		Edge: writer, UID: writerUID, Incarnation: at.Incarnation, Base: 1,
		First: at.Through + 1, Through: at.Through, PrevChain: at.Chain, Chain: at.Chain,
	}
	var links exportdata.Chainer
	for _, r := range records {
		in.Through++
		m := command.IngestMsg{Seq: in.Through, Time: r.Time.UnixNano(), Subject: subjectPrefix(st) + r.Key, Data: r.Value}
		if r.Value == nil {
			m.Header = deleted
		}
		in.Msgs = append(in.Msgs, m)
		in.Chain = links.Msg(in.Chain, m.Seq, m.Subject, m.Header, m.Data)
	}
	done := make(chan error, 1)
	st.Ingest(&in, func(at command.Position, err error) {
		if err == nil && at.Chain != in.Chain {
			err = errors.New("the bucket has not stored all records")
		}
		done <- err
	})
	e.Kick()
	select {
	case err := <-done:
		return err
	case <-e.Broken():
		return storage.ErrFailed
	}
}
