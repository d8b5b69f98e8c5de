// Package postgres writes a sink's rows into a table of PostgreSQL. The position is a row of the table
// petiole_sinks in the same schema. One statement changes both, so they cannot disagree, and a writer
// that stalls between statements holds no lock.
package postgres

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"

	"petiole/hub/sinks/sink"
	"petiole/internal/base/network"
)

const (
	batchRows  = 5000
	largeBatch = 1000 // rows
	growAfter  = 64   // commits with rows, after which a reduced batch doubles
	batchBytes = 4 << 20
	maxName    = 63 // bytes; PostgreSQL cuts a longer name
)

// Options name a table.
type Options struct {
	URL     string // as for libpq
	Schema  string // if empty, the user's search_path decides
	Table   string
	Network network.Network

	Deduplicate bool // skip a message whose edge, subject, Nats-Msg-Id and payload equal those of a row
	AcrossEdges bool // with Deduplicate: ignore the edge
	Remember    bool // let a trigger record changes of the rows, and skip the messages that a record names

	// DeduplicateByDefault lets rows flow while the table lacks the index, and exempts edges that reuse IDs. See [Table.Index].
	DeduplicateByDefault bool
	// RememberByDefault goes without the records where no trigger is possible.
	RememberByDefault bool
}

// Table is a [sink.Destination].
type Table struct {
	options  Options
	conn     *pgconn.PgConn // nil before the first call, and after an error
	user     string         // of the last login
	schema   string         // as the server resolved it
	newest   newestRow      // of the position that Open or Commit last returned
	exports  []byte         // of that position too
	arrays   arrays
	prepared prepared
	index    idIndex
	// hasRecords says that the sink reads the table of changes.
	hasRecords bool
	horizon    horizon
	draining   bool // the last batch was large and had no repeats, so the next probably has none
	// refused has the form of each row that the server has refused, by ID, during one call of Commit.
	refused map[[16]byte]form
	refusal error // why the server refused the last of them

	maxRows int // of a batch
	streak  int // commits with rows since maxRows changed
}

// newestRow is the key of the last row that a position covers, as the server prints it. It is empty
// if there is none.
type newestRow struct {
	NewestTime string `json:"newest_time"`
	NewestID   string `json:"newest_id"`
}

var _ sink.Destination = (*Table)(nil)

// New checks the options. It does not connect, and accepts a URL whose files are missing.
func New(o Options) (*Table, error) {
	isReserved := o.Table == positionsTable || o.Table == eventsTable || o.Remember && o.Table == changesTable
	if o.Table == "" || isReserved {
		return nil, fmt.Errorf("a sink's table cannot have the name %q; choose another", o.Table)
	}
	for _, name := range []string{o.Schema, o.Table} {
		if len(name) > maxName || !utf8.ValidString(name) || strings.ContainsRune(name, 0) {
			return nil, fmt.Errorf("PostgreSQL cannot keep the name %.80q; use at most %d bytes of UTF-8 without NUL", name, maxName)
		}
	}
	o.Network = network.Or(o.Network)
	if _, err := parseURL(o.URL, o.Network); err != nil && !errors.Is(err, errFile) {
		return nil, err
	}
	return &Table{options: o, schema: o.Schema, maxRows: batchRows, refused: map[[16]byte]form{}}, nil
}

// Limits implements [sink.Destination].
func (t *Table) Limits() sink.Limits { return sink.Limits{Rows: t.maxRows, Bytes: batchBytes} }

// Open implements [sink.Destination].
func (t *Table) Open(ctx context.Context) (p sink.Position, events []sink.Event, err error) {
	defer t.finish(&err)
	if err := t.prepareIndexed(ctx); err != nil {
		return p, nil, err
	}
	if err := t.prepareRecords(ctx); err != nil && !errors.Is(err, sink.ErrNoRecords) && !errors.Is(err, sink.ErrForgets) {
		return p, nil, err
	}
	if _, err := t.query(ctx, nil, t.expand(addPosition), t.options.Table, rand.Text()); err != nil {
		return p, nil, err
	}
	var stored struct {
		sink.Position
		newestRow
		LatestTime string `json:"latest_time"`
	}
	if _, err := t.query(ctx, &stored, t.expand(readPosition), t.options.Table); err != nil {
		return p, nil, err
	}
	t.newest, t.exports = stored.newestRow, stored.Exports
	t.horizon = horizon{}
	stored.Latest, _ = time.Parse(time.RFC3339, stored.LatestTime) // it may be NULL
	stored.Remembers = t.hasRecords
	stored.Reloaded, err = t.query(ctx, new(bool), t.expand(findReload), t.options.Table, t.qualify(positionsTable))
	if err != nil {
		return p, nil, err
	}
	if stored.Stream == "" {
		events, err = t.findRefill(ctx)
	} else if t.newest.NewestID != "" {
		events, err = t.findMissing(ctx, &stored.Position)
	}
	return stored.Position, events, err
}

// findMissing returns an event if the position's newest row is gone, unless only old rows were deleted.
func (t *Table) findMissing(ctx context.Context, p *sink.Position) ([]sink.Event, error) {
	intact, err := t.query(ctx, new(bool), t.expand(findRow), t.newest.NewestTime, t.newest.NewestID)
	if intact || err != nil {
		return nil, err
	}
	pruned, err := t.query(ctx, &t.newest, t.expand(passPruned), t.options.Table, p.Token)
	// A view has no tableoid, and a table may have too many partitions to lock.
	cannotTell := hasState(err, unknownColumn) || hasState(err, unsupportedFeature) || hasState(err, outOfMemory)
	if pruned || (err != nil && !cannotTell) {
		return nil, err
	}
	table := t.qualify(t.options.Table)
	if hidden, _ := t.query(ctx, new(bool), t.expand(findHidden), table); hidden { // after an error, the rows count as gone
		return nil, fmt.Errorf("row-level security hides the table's rows from the sink; run CREATE POLICY petiole_sink ON %s TO %s USING (true)", table, quoteName(t.user))
	}
	const text = "the newest row is missing: the table was restored alone, or rows were deleted; " +
		"a table with partitions needs a DEFAULT partition for old rows; the sink now looks for the rows of the latest messages"
	return []sink.Event{{Kind: sink.Missing, Last: p.Sequence, Text: text}}, nil
}

// findRefill returns an event if a table without a position has rows.
func (t *Table) findRefill(ctx context.Context) ([]sink.Event, error) {
	var last uint64
	_, err := t.query(ctx, &last, t.expand(readLastSeq))
	if hasState(err, outOfMemory) { // too many partitions to lock; the event is no reason to stop
		return nil, nil
	}
	if err != nil || last == 0 {
		return nil, err
	}
	const text = "the sink found no record of how far it had filled the table, so it writes the whole stream again, and doubles no row: if you had deleted rows, delete them again"
	return []sink.Event{{Kind: sink.Refill, Last: last, Text: text}}, nil
}

// Peek implements [sink.Destination].
func (t *Table) Peek(ctx context.Context) (p sink.Position, err error) {
	defer t.finish(&err)
	var tables map[string]columnTypes
	err = t.reconnecting(ctx, func() (err error) {
		tables, err = t.inspect(ctx)
		return err
	})
	if err != nil || tables[t.options.Table] == nil || tables[positionsTable] == nil {
		return p, err
	}
	_, err = t.query(ctx, &p, t.expand(readPosition), t.options.Table)
	return p, err
}

// Close implements [sink.Destination].
func (t *Table) Close() {
	t.index.abandon()
	t.disconnect()
}

func (t *Table) disconnect() {
	if t.conn != nil {
		hangUp(t.conn)
		t.conn, t.arrays = nil, arrays{}
	}
}

func hangUp(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = conn.Close(ctx) // the socket closes even if the server gets no goodbye
}

// finish adds the remedy to a method's error. It also disconnects, because the next connection may
// reach a new primary.
func (t *Table) finish(err *error) {
	if *err != nil && !errors.Is(*err, sink.ErrConflict) {
		*err = t.explain(*err)
		t.disconnect()
	}
}

// reconnecting calls do again on a new connection if the old one turns out to be closed. Servers,
// poolers and firewalls close idle connections.
func (t *Table) reconnecting(ctx context.Context, do func() error) error {
	conn := t.conn
	err := do()
	if err == nil || conn == nil || !conn.IsClosed() || ctx.Err() != nil {
		return err
	}
	t.disconnect()
	if err := t.connect(ctx); err != nil {
		return err
	}
	return do()
}

// query runs a statement that returns at most one JSON value, and decodes that into result.
func (t *Table) query(ctx context.Context, result any, sql string, args ...string) (found bool, _ error) {
	return decode(t.conn.ExecParams(ctx, sql, textParams(args...), nil, nil, nil).Read(), result)
}

func decode(r *pgconn.Result, result any) (found bool, _ error) {
	if r.Err != nil || len(r.Rows) == 0 || len(r.Rows[0]) == 0 {
		return false, r.Err
	}
	if err := json.Unmarshal(r.Rows[0][0], result); err != nil {
		return false, fmt.Errorf("the sink cannot read the database's answer: %w; if the sink's row in %s was edited, delete it", err, positionsTable)
	}
	return true, nil
}

func textParams(args ...string) (params [][]byte) {
	for _, arg := range args {
		params = append(params, []byte(arg))
	}
	return params
}
