package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
)

// announceRows makes the database report the number of each new sale, once that is committed.
const announceRows = `
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM pg_notify('sold', NEW.data->>'sale');
  RETURN NULL;
END $$;
CREATE TRIGGER announce AFTER INSERT ON sales FOR EACH ROW EXECUTE FUNCTION announce();
LISTEN sold`

// toTable is the way of a sale from a till at the edge to a table in PostgreSQL. Petiole's hub has
// a sink. nats-server's has the least that a user would write: a consumer that inserts each sale.
type toTable struct {
	url   string // of the database
	burst int    // the number of sales that the till sends at once
}

// runToTable returns a runner that starts a database, a hub and an edge, and times bursts of that many sales.
func runToTable(burst int) runnerFunc {
	return func(ctx context.Context, c benchCase, peer, binary, dir string, o *options) ([]metric, error) {
		database, err := pgtest.New()
		if err != nil {
			return nil, err
		}
		defer database.Close()
		if err := database.CreateDatabase("shop"); err != nil {
			return nil, err
		}
		t := toTable{database.URL("shop") + "?sslmode=disable", burst}
		sinks := fmt.Sprintf("sinks: [{ stream: COPY, table: sales, postgres: %q }]\n", t.url)
		hub, edge, err := newShop(peer, binary, dir, sinks, "exports: [{ stream: BENCH, to: COPY }]\n", o)
		if err != nil {
			return nil, err
		}
		c.run = t.run
		return runPair(ctx, c, edge, hub, [2]*env{hub, edge})
	}
}

// run measures the time from the first sale of a burst until the table has the last one.
func (t toTable) run(ctx context.Context, edge *env) ([]metric, int, time.Duration, error) {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	till, err := edge.stream(ctx)
	if err != nil {
		return nil, 0, 0, err
	}
	if edge.peer == peerNATS {
		sales, err := sourceSales(ctx, edge)
		if err != nil {
			return nil, 0, 0, err
		}
		go func() { abort(t.insert(ctx, sales)) }()
	}
	db, err := pgx.Connect(ctx, t.url)
	if err != nil {
		return nil, 0, 0, err
	}
	defer db.Close(ctx)
	// The first sale is not timed. It shows that the whole way is open, and that the table exists.
	if err := errors.Join(sendSales(ctx, till, 0, 1), awaitRows(ctx, db, 1)); err != nil {
		return nil, 0, 0, errors.Join(err, context.Cause(ctx))
	}
	if _, err := db.Exec(ctx, announceRows); err != nil {
		return nil, 0, 0, err
	}
	ms, bursts, cpu, err := edge.timeLoneEvents(ctx, func(i int) error {
		first := 1 + i*t.burst
		if err := sendSales(ctx, till, first, t.burst); err != nil {
			return err
		}
		return awaitAnnounced(ctx, db, first, t.burst)
	})
	if err != nil {
		return nil, 0, 0, errors.Join(err, context.Cause(ctx))
	}
	sold := bursts * t.burst
	return ms, sold, cpu, awaitRows(ctx, db, 1+sold)
}

// sendSales stores n sales, whose numbers begin with first.
func sendSales(ctx context.Context, till jetstream.JetStream, first, n int) error {
	return fill(ctx, till, n, func(i int) *nats.Msg {
		return &nats.Msg{Subject: "bench.js", Data: fmt.Appendf(nil, `{"sale":%d,"item":"tea","total":2.40}`, first+i)}
	})
}

// awaitAnnounced waits until the database has reported those sales, in their order.
func awaitAnnounced(ctx context.Context, db *pgx.Conn, first, n int) error {
	for sale := first; sale < first+n; sale++ {
		got, err := db.WaitForNotification(ctx)
		if err != nil {
			return fmt.Errorf("wait for sale %d: %w", sale, err)
		}
		if got.Payload != strconv.Itoa(sale) {
			return fmt.Errorf("the table got sale %q in place of %d", got.Payload, sale)
		}
	}
	return nil
}

// awaitRows waits until the table has exactly n rows.
func awaitRows(ctx context.Context, db *pgx.Conn, n int) error {
	return rig.Retry(ctx, func(ctx context.Context) error {
		var have int
		err := db.QueryRow(ctx, "SELECT count(*) FROM sales").Scan(&have)
		if err == nil && have != n {
			return fmt.Errorf("the table has %d of %d rows", have, n)
		}
		return err
	})
}

// sourceSales makes nats-server's hub copy the edge's stream, and reads the copy.
func sourceSales(ctx context.Context, edge *env) (jetstream.MessagesContext, error) {
	js, err := edge.far.publisher()
	if err != nil {
		return nil, err
	}
	if err := edge.awaitFar(ctx); err != nil {
		return nil, err
	}
	source := &jetstream.StreamSource{Name: "BENCH", Domain: "edge"}
	if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "COPY", Sources: []*jetstream.StreamSource{source}}); err != nil {
		return nil, err
	}
	return readInOrder(ctx, js, "COPY", jetstream.DefaultMaxMessages)
}

// insert creates the table, and inserts each sale until an error occurs.
func (t toTable) insert(ctx context.Context, sales jetstream.MessagesContext) error {
	db, err := pgx.Connect(ctx, t.url)
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	if _, err := db.Exec(ctx, "CREATE TABLE sales (id serial PRIMARY KEY, data jsonb)"); err != nil {
		return err
	}
	for {
		sale, err := sales.Next()
		if err != nil {
			return err
		}
		if _, err := db.Exec(ctx, "INSERT INTO sales (data) VALUES ($1)", sale.Data()); err != nil {
			return err
		}
	}
}
