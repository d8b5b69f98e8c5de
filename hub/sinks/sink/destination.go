// Package sink writes a hub's streams into tables and files, continuously and exactly once. It reads
// the stream and decides what to write. A [Destination] stores the rows together with the position.
// README.md explains the design.
package sink

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
)

// Destination is a table or a directory. One goroutine at a time calls its methods, but other nodes
// may use the same table or directory at once. It connects when needed, also after an error.
//
// Its errors reach the operator. They name cause and remedy, and contain no password.
type Destination interface {
	// Limits returns the size and the pace of batches. The size may change with each commit. It does no I/O.
	Limits() Limits
	// Open prepares for commits: it creates what is missing, and completes an interrupted commit. It
	// returns the position, and events that the next commit should record. The writer calls it first,
	// and again after each error.
	Open(ctx context.Context) (Position, []Event, error)
	// Peek returns the position, and changes nothing. Nodes that do not write call it.
	Peek(ctx context.Context) (Position, error)
	// Commit stores all of b durably, or none of it. It fails with [ErrConflict] unless the stored
	// token is b.Position.Token. It returns the position that it stored: b.Position with a new token,
	// and with b's rows added to the counts. After any other error, b may or may not be stored. It may
	// add events to b.
	Commit(ctx context.Context, b *Batch) (Position, error)
	// ReadPeriods returns the stored periods, which are never nil. It follows Open, and creates what is missing.
	ReadPeriods(ctx context.Context) (Periods, error)
	// HasPeriods reports whether the stored periods that overlap an interval are those of all. If they are, it may
	// still report false for an edit of another time.
	HasPeriods(ctx context.Context, all Periods, within completeness.Interval) (bool, error)
	// WritePeriods is like a Commit of p without rows, which also makes all the stored periods. stored has those
	// that were last read or written. p has changed only in State and Exports.
	WritePeriods(ctx context.Context, p Position, all, stored Periods) (Position, error)
	// Close releases connections and files, and does not wait for a server.
	Close()
}

// Table is a destination that can find single rows. Only such a one is counted and refilled.
type Table interface {
	Destination
	// LookUp says for each of some rows whether the table has it. The rows are as in a [Batch], and there is at least one.
	LookUp(ctx context.Context, rows []Row) ([]Presence, error)
	// Tally counts the rows from the start of an interval. It ends early if there are many, but it always advances.
	Tally(ctx context.Context, within completeness.Interval) (Slice, error)
}

// Indexer is a [Table] that needs an index to skip duplicates, and takes rows without it.
type Indexer interface {
	// Index follows Open. It returns nil if the table has the index, or needs none. Otherwise it works towards it, and
	// returns [ErrIndexing] or [ErrNoIndex]. Unless surveyed is set, the first step is a survey. The caller must store its result before the next call.
	Index(ctx context.Context, surveyed bool) (*Survey, error)
	// ExemptsReusers reports whether the table skips no message of the [Survey.Reusers].
	ExemptsReusers() bool
}

// Survey describes the rows that a table had before it skipped duplicates.
type Survey struct {
	// Reusers has the edges that have given one Nats-Msg-Id to different payloads, sorted. Two equal sales may have one too.
	Reusers []string `json:"reusers,omitempty"`
}

// Recorder is a [Table] that can keep records of the changes that people make to its rows.
type Recorder interface {
	// Remember follows Open. It creates what the records lack, and returns nil if each change is recorded now.
	// After [ErrForgets] and [ErrNoRecords] the table still takes rows.
	Remember(ctx context.Context) error
	// RecordDeleted records that a login has accepted the loss of rows. A row may lack all but its time, ID and edge.
	RecordDeleted(ctx context.Context, rows []Row, by, reason string) error
}

// Presence is what a [Table] has of one message.
type Presence struct {
	Row       bool   // a row has its time and ID
	Seq       uint64 // of that row
	NoData    bool   // that row has no data
	Duplicate bool   // there is no such row, but an equal one makes the table skip the message

	// These come from the records of a [Recorder].
	Deleted  bool // the row was deleted with a reason, or lives on under another key
	Vanished bool // the row was corrected, and then lost without a record
	Erased   bool // the message belongs to a row that `hub erase` has marked, or is a copy of it
}

// Missing reports whether the table should have a row for the message, and has none.
func (p Presence) Missing() bool { return !p.Row && !p.Duplicate && !p.Deleted }

// Writable reports whether a commit would write the message. The original of a corrected row may name a customer.
func (p Presence) Writable() bool { return p.Missing() && !p.Vanished }

// ErrConflict means that the stored position is not the one that the writer read. Another writer has
// committed, or the destination was restored or deleted.
var ErrConflict = errors.New("another writer or a restore has changed the sink's position there, so the sink reads it again; if this lasts, give each sink a table or a directory of its own")

// ErrNoPeriods means that a destination has refused to read or write periods. It has changed nothing, and still takes rows.
var ErrNoPeriods = errors.New("the sink writes rows, but no periods")

// ErrIndexing means that an [Indexer] is at work in the background.
var ErrIndexing = errors.New("the sink writes rows, and skips repeats once it has built its index")

// ErrNoIndex means that an [Indexer] cannot build its index.
var ErrNoIndex = errors.New("the sink writes rows, but cannot skip repeats")

// ErrForgets means that a sink has `remember: false`, or a table that cannot have the triggers.
var ErrForgets = errors.New("the sink does not record changes of its rows")

// ErrNoRecords means that a sink should record changes, but its table's trigger or records do not work.
var ErrNoRecords = errors.New("the sink writes rows, but cannot remember their changes")

// RowError means that a destination cannot store the row with the sequence Seq.
type RowError struct {
	Seq uint64
	Err error
}

func (e *RowError) Error() string { return e.Err.Error() }
func (e *RowError) Unwrap() error { return e.Err }

// Limits say when a batch is complete. Its last row may exceed Bytes.
type Limits struct {
	Rows  int           // zero means no limit
	Bytes int           // the sum of [Row.Size]
	Every time.Duration // how long the first row waits for more; zero means not at all
}

// files reports whether each batch becomes a file.
func (l Limits) files() bool { return l.Every > 0 }

// Batch is one commit. It may have neither rows nor events.
type Batch struct {
	Rows   []Row // by ascending sequence; two may have the same ID
	Events []Event
	// Position is the position after this batch, except for Token, Written, Raw and Repeated. These
	// are still as the destination last returned them.
	Position Position
	// Refill says that the rows precede the position. Only a [Table] gets such a batch.
	Refill bool
}

// Position says how much of which stream a destination has. Its Stream is empty before the first
// commit, and after the table or the position was deleted.
//
// Only the destination stores it, in the same commit as the rows that it covers. So rows and position survive a kill or a
// restore together, and each message up to Sequence is written or counted as missed. A commit names the Token that it
// continues, so the commit of a deposed writer fails.
//
// Only the writer at the stream's leader changes it. A new writer trusts no memory, and reads it from the destination.
type Position struct {
	// Token changes with each commit. Only the destination interprets it.
	Token    string    `json:"token"`
	Account  string    `json:"account,omitempty"`
	Stream   string    `json:"stream"`
	Sequence uint64    `json:"sequence"` // each message up to here is written, or counted as missed
	Time     time.Time `json:"time"`     // of the commit, by the writer's clock
	Counts
	State State `json:"state"`
	// Exports grows with the fleet, and most commits leave it unchanged. A table then does not write it again.
	Exports json.RawMessage `json:"exports,omitempty"`
	// Latest is the latest time of a row, if Open knows it.
	Latest time.Time `json:"-"`
	// Remembers says that the table records changes, and Reloaded that its server has started, or has loaded
	// a dump, since the commit. Only Open sets them.
	Remembers, Reloaded bool `json:"-"`
}

// Counts are totals since the position was created. Each message counts in one of them, or in
// [State.Control].
type Counts struct {
	Written  uint64 `json:"written"`  // rows with data
	Raw      uint64 `json:"raw"`      // rows with raw in place of data
	Repeated uint64 `json:"repeated"` // messages that the destination had already, also as duplicates, or that a trigger dropped
	Missed   uint64 `json:"missed"`   // messages that left the stream before the sink read them
}

// Row is one message. Its strings are valid UTF-8 without NUL.
type Row struct {
	Time     time.Time // when the edge stored the message, if known, otherwise Stored; in UTC
	ID       [16]byte  // the same each time that an edge sends this message
	Edge     string    // empty if unknown
	Subject  string
	Payload  []byte // the exact bytes; may be empty
	JSON     bool   // jsonb accepts Payload, so it belongs in data, not in raw
	Repaired []byte // for data, if jsonb accepts Payload only after a repair; raw has Payload then
	Headers  []byte // a JSON object that jsonb accepts, or nil
	Seq      uint64
	Stored   time.Time // in UTC
	Place    Place     // is not stored
	summary  bool      // a rule has made the message from several readings
	exporter string    // Edge, or its site; periods have this name

	UnknownEdge bool // Edge is empty, although the message was exported or copied
	ReusesIDs   bool // Edge is among the [Survey.Reusers]
	// Aliases has the message as it would be under the other prefixes of its edge. A table skips it if it knows one of them.
	Aliases []Alias
	header  []byte // of the message
}

// Alias is what a prefix changes in a row.
type Alias struct {
	Subject string
	ID      [16]byte
}

// Place says where a message got its ID: in a stream of an edge, or, if Edge is empty, in the sink's.
// Rows with the same ID have the same Edge, Seq and Time.
type Place struct {
	Edge, Stream string
	Seq          uint64
	Time         int64 // in Unix nanoseconds

	source  string // the header Nats-Stream-Source, if a source at the edge has copied the message
	relayed bool   // a source at the hub has copied it, perhaps out of order
}

// rowOverhead is about what the fixed fields of a row take, in memory and as text.
const rowOverhead = 192

// Size estimates the row's bytes.
func (r *Row) Size() int {
	return rowOverhead + len(r.Edge) + len(r.Subject) + len(r.Payload) + len(r.Repaired) + len(r.Headers)
}

// EventKind says what an [Event] reports.
type EventKind string

const (
	// Gap means that Count messages between First and Last left the stream before the sink read them.
	Gap EventKind = "gap"
	// PossibleGap is like Gap, but the destination may have the messages, or edges may send them again.
	// They do not count as missed. First and Last are zero if the sequences are unknown.
	PossibleGap EventKind = "possible_gap"
	// Refill means that the sink writes messages again, because the position is gone or has gone back.
	// If Open reports it, the destination has a row with the sequence Last.
	Refill EventKind = "refill"
	// Refused means that Count rows between First and Last have another form, because a table refused them.
	Refused EventKind = "refused"
	// Restore means that the stream was restored or recreated. The destination's rows from sequence
	// First to Last belong to a history that the stream has left. Their messages may come again with
	// other sequences. A batch with this event has no rows, and its position is at least First-1.
	Restore EventKind = "restore"
	// Rollback means that a table may have lost the changes since the time in the text.
	Rollback EventKind = "rollback"
	// Moved means that the hub was restored from a backup made after its last known run. It fails no check.
	Moved EventKind = "moved"
	// Recopy means that a source of the stream copies messages again. Those of the rows from sequence
	// First to Last may come again with other sequences. A batch with this event has no rows.
	Recopy EventKind = "recopy"
	// Missing means that the destination has lost rows that its position covers.
	Missing EventKind = "missing"
	// Lacking means that a count has found Count messages without their rows.
	Lacking EventKind = "lacking"
	// Refilled means that a command has written Count missing rows between First and Last again. It fails no check.
	Refilled EventKind = "refilled"
	// Returned means that after a restore, rows from the sequence First on may be ones that were deleted.
	Returned EventKind = "returned"
	// Repeats means that Count rows between First and Last may have the ID of an earlier row.
	Repeats EventKind = "repeats"
	// Doubles means that rows around the sequence First may have the message of an earlier row, under another ID.
	// With a Count, so many rows between First and Last have the Nats-Msg-Id of a changed row.
	Doubles EventKind = "doubles"
	// Clock means that an edge's rows from the sequence First on have a time that is ahead, and stands still.
	Clock EventKind = "clock"
)

// Event is a fact that readers of the rows should know.
type Event struct {
	Time  time.Time `json:"time"` // the writer sets it, also in the events that Open returns
	Kind  EventKind `json:"kind"`
	First uint64    `json:"first"`
	Last  uint64    `json:"last"`
	Count uint64    `json:"count"`
	Text  string    `json:"text"` // for people: what happened, and the remedy
	// Note keeps an event in [State.Latest] from failing the check.
	Note bool `json:"note,omitempty"`
}

// Messages names the event's messages for its text, by their sequences in the stream.
func (e *Event) Messages() string {
	if e.First == e.Last {
		return fmt.Sprintf("message %d", e.First)
	}
	return fmt.Sprintf("%s of the messages %d to %d", fleet.Number(e.Count), e.First, e.Last)
}
