//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/retry"
	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
)

// With -cost the rig compares the processor time of this checkout's defaults with that of the predecessor's.
const (
	costRounds   = 5
	backlogSales = 200_000
	trickleSales = 1000
	tricklePause = 5 * time.Millisecond
)

var costPhases = [...]string{"replay", "trickle", "sink"}

// costs has the processor time of each phase.
type costs [len(costPhases)]time.Duration

// keepLeast lowers c to other. The least of several runs has the least noise.
func (c *costs) keepLeast(other costs) {
	for i, d := range other {
		if c[i] == 0 || d < c[i] {
			c[i] = d
		}
	}
}

func runCost(ctx context.Context, s setup) error {
	server, err := pgtest.New("fsync=off")
	if err != nil {
		return err
	}
	defer server.Close()
	var old, now costs
	for round := range costRounds {
		a := &shopAtCost{Programs: s.old, postgres: server}
		b := &shopAtCost{Programs: s.now, postgres: server}
		if err := errors.Join(a.run(ctx, s.dir, fmt.Sprint("old", round)), b.run(ctx, s.dir, fmt.Sprint("now", round))); err != nil {
			return err
		}
		old.keepLeast(a.costs)
		now.keepLeast(b.costs)
	}
	for i, phase := range costPhases {
		fmt.Printf("upgrade: %s: %v, and %v in the predecessor: %.2f times\n", phase, now[i], old[i], now[i].Seconds()/old[i].Seconds())
	}
	return nil
}

// shopAtCost is one run.
type shopAtCost struct {
	rig.Site
	postgres *pgtest.Server
	database string
	sold     int
	costs    costs
}

func (s *shopAtCost) run(ctx context.Context, dir, name string) error {
	s.Dir, s.database, s.Read = filepath.Join(dir, name), name, []string{"NONE"} // so the edge links
	if err := errors.Join(os.Mkdir(s.Dir, 0o755), s.Prepare(), s.postgres.CreateDatabase(name)); err != nil {
		return err
	}
	defer os.RemoveAll(s.Dir)
	defer s.Close()
	exports := fmt.Sprintf(`exports: [{ subjects: ["pos.>"], to: %s, prefix: leeds }]`, arrived)
	if err := errors.Join(s.WriteEdgeConfig(exports), s.StartEdge()); err != nil {
		return withLogs(err, &s.Site)
	}
	for i, phase := range []func(context.Context) (time.Duration, error){s.replay, s.trickle, s.fillTable} {
		var err error
		if s.costs[i], err = phase(ctx); err != nil {
			return withLogs(fmt.Errorf("%s: %w", costPhases[i], err), &s.Site)
		}
	}
	return nil
}

// replay returns what edge and hub need to store and send the backlog of an outage.
func (s *shopAtCost) replay(ctx context.Context) (time.Duration, error) {
	if err := errors.Join(s.sell(ctx, backlogSales, 0), s.StartHub()); err != nil {
		return 0, err
	}
	return s.usedUntilDelivered(ctx)
}

func (s *shopAtCost) trickle(ctx context.Context) (time.Duration, error) {
	before, err := s.usedUntilDelivered(ctx)
	if err := errors.Join(err, s.sell(ctx, trickleSales, tricklePause)); err != nil {
		return 0, err
	}
	after, err := s.usedUntilDelivered(ctx)
	return after - before, err
}

// backendTicks is the processor time of the sink's server process, in steps of 10 ms.
const backendTicks = `
SELECT sum(split_part(stat, ' ', 14)::int + split_part(stat, ' ', 15)::int)
FROM pg_stat_activity, pg_read_file('/proc/' || pid || '/stat') stat WHERE datname = current_database() AND usename = '` + pgtest.User + `'`

// fillTable returns what the hub and PostgreSQL need to write all sales into a new table.
func (s *shopAtCost) fillTable(ctx context.Context) (time.Duration, error) {
	s.HubMore = fmt.Sprintf("sinks: [{ stream: %s, table: sales, postgres: %q }]", arrived, s.postgres.URL(s.database))
	if err := errors.Join(s.Hub.Stop(rig.StopTimeout), s.WriteHubConfig(), s.StartHub()); err != nil {
		return 0, err
	}
	position := func(context.Context, ...string) (string, error) {
		return s.postgres.SQL(s.database, "SELECT sequence FROM petiole_sinks")
	}
	if err := rig.AwaitMatch(ctx, fmt.Sprintf(`^%d\b`, s.sold), position); err != nil {
		return 0, err
	}
	text, sqlErr := s.postgres.SQL(s.database, backendTicks)
	ticks, parseErr := strconv.Atoi(strings.TrimSpace(text))
	hub, err := s.Hub.Usage()
	return hub.CPU + time.Duration(ticks)*10*time.Millisecond, errors.Join(sqlErr, parseErr, err)
}

func (s *shopAtCost) sell(ctx context.Context, n int, pause time.Duration) error {
	return rig.WithJetStream(s.EdgeURL(), func(js jetstream.JetStream) error {
		for range n {
			s.sold++
			sale := fmt.Appendf(nil, `{"receipt":%d,"item":"tea %d","total":%d.50}`, s.sold, s.sold%997, s.sold%89)
			if _, err := js.PublishAsync("pos.sale", sale, jetstream.WithMsgID(fmt.Sprintf("till1-%08d", s.sold)), jetstream.WithStallWait(time.Minute)); err != nil {
				return err
			}
			if pause > 0 {
				retry.Sleep(ctx, pause)
			}
		}
		select {
		case <-js.PublishAsyncComplete():
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

// usedUntilDelivered waits until the hub has all sales, and returns the processor time of both programs.
func (s *shopAtCost) usedUntilDelivered(ctx context.Context) (time.Duration, error) {
	err := s.WaitHub(ctx, arrived, uint64(s.sold))
	edge, edgeErr := s.Edge.Usage()
	hub, hubErr := s.Hub.Usage()
	return edge.CPU + hub.CPU, errors.Join(err, edgeErr, hubErr)
}
