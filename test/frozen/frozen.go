//go:build linux

// Package frozen proves that whatever a release has stored opens whole in this version. The command freeze
// lets a release fill a small company's stores, kills its programs, and packs the stores with that release's own
// answers. This package's test unpacks each of them, and asks this checkout's programs the same questions.
package frozen

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// The machines. Each has the file NAME.conf and the store NAME in the company's directory.
const (
	Edge   = "edge"
	Hub    = "hub"
	Office = "office" // the hub's head office
)

// Nodes are the machines of a cluster that has nothing to do with the others.
var Nodes = []string{"a", "b", "c"}

// The streams that the edge's exports fill.
const (
	Sales   = "SALES"
	Temps   = "TEMPS"  // through a rule for changes
	Meters  = "METERS" // through a rule for summaries
	Recount = "RECOUNT"
	Ring    = "RING"
)

// Further files in the company's directory, and the sink's database.
const (
	AnswersFile = "answers.json"
	DumpFile    = "sink.sql"
	Database    = "sales"
)

// Answers is what the release has shown before it was killed, and what must follow from that.
type Answers struct {
	// Addrs has the addresses in the configuration files. Each machine's name leads to that for its clients.
	Addrs    map[string]string
	Postgres string // the sink's URL in those files; empty without a sink

	Views   map[string]rig.View // by machine
	Backups map[string]rig.View // of the machines that have a file NAME.backup

	Sales    int   // how many the edge has acknowledged; the hub lacks the last ones
	Voided   []int // the sales whose rows a person has deleted
	Temps    []int // the changes among the temperatures so far
	Readings int   // how many the meter has sent
	Counts   bool  // its rule reports the increase
	Imports  bool  // the edge imports the bucket PRICES
	MQTT     bool  // it has a session and a retained message

	// These payloads wait at the edge for the streams Recount and Ring.
	Recounted, Ringed []string
}

// Company is a directory with the machines' files, and the programs that run on them.
type Company struct {
	Dir string
	rig.Programs
	Answers
	running map[string]*rig.Process
}

// command prepares a machine's program. All paths are relative, so the directory can move.
func (c *Company) command(ctx context.Context, machine string, args ...string) *exec.Cmd {
	program := c.Programs.Hub
	if machine == Edge {
		program = c.Programs.Edge
	}
	cmd := exec.CommandContext(ctx, program, append(args, "-c", machine+".conf")...)
	cmd.Dir = c.Dir
	return cmd
}

// Run runs a command at a machine, and returns its standard output.
func (c *Company) Run(ctx context.Context, machine string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := c.command(ctx, machine, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %s: %w\n%s%s", machine, args[0], err, out, &stderr)
	}
	return string(out), err
}

// Start starts a machine with further flags, and waits until it serves clients and commands.
func (c *Company) Start(ctx context.Context, machine string, flags ...string) error {
	p, err := rig.StartCmd(machine, filepath.Join(c.Dir, machine+".log"), c.command(ctx, machine, flags...))
	if err != nil {
		return err
	}
	if c.running == nil {
		c.running = map[string]*rig.Process{}
	}
	c.running[machine] = p
	if err := rig.WaitReady(p, c.Addrs[machine], rig.Patience); err != nil {
		return err
	}
	return p.AwaitLog(" is ready", rig.Patience)
}

// Stop stops a machine cleanly.
func (c *Company) Stop(machine string) error { return c.running[machine].Stop(rig.StopTimeout) }

// Kill kills a machine.
func (c *Company) Kill(machine string) { c.running[machine].Kill() }

// Close kills all machines.
func (c *Company) Close() {
	for _, p := range c.running {
		p.Kill()
	}
}

// Logs returns the ends of the machines' logs.
func (c *Company) Logs() string {
	var logs strings.Builder
	for name, p := range c.running {
		fmt.Fprintf(&logs, "\n%s's log ends with:\n%s", name, p.Log(2000))
	}
	return logs.String()
}

// URL is where a machine's clients connect.
func (c *Company) URL(machine string) string { return "nats://" + c.Addrs[machine] }

// Publish stores a message at a machine.
func (c *Company) Publish(ctx context.Context, machine, subject, data string, opts ...jetstream.PublishOpt) error {
	return rig.WithJetStream(c.URL(machine), func(js jetstream.JetStream) error {
		_, err := js.Publish(ctx, subject, []byte(data), opts...)
		return err
	})
}

// Sale returns the payload of the nth sale.
func Sale(n int) string { return fmt.Sprintf(`{"n": %d}`, n) }

// Sell lets the edge acknowledge the next sale.
func (c *Company) Sell(ctx context.Context) error {
	c.Sales++
	return c.Publish(ctx, Edge, "pos.sale", Sale(c.Sales), jetstream.WithMsgID(fmt.Sprint("sale-", c.Sales)))
}

// Meter stores the meter's next reading, which is one more than the last.
func (c *Company) Meter(ctx context.Context) error {
	c.Readings++
	return c.Publish(ctx, Edge, "meter.1", fmt.Sprintf(`{"kwh":%d}`, c.Readings))
}

// Payloads reads a machine's stream from its beginning, and waits for messages until done is true.
func (c *Company) Payloads(ctx context.Context, machine, stream string, done func([]string) bool) ([]string, error) {
	var list []string
	err := rig.Retry(ctx, func(ctx context.Context) error {
		return rig.WithJetStream(c.URL(machine), func(js jetstream.JetStream) error {
			s, err := js.Stream(ctx, stream)
			for err == nil && !done(list) {
				var m *jetstream.RawStreamMsg
				m, err = s.GetMsg(ctx, uint64(len(list)+1))
				if err == nil {
					list = append(list, string(m.Data))
				}
			}
			if err != nil {
				return fmt.Errorf("%s has %q in %s: %w", machine, list, stream, err)
			}
			return nil
		})
	})
	return list, err
}

// Has returns a condition for [Company.Payloads].
func Has(payload string) func([]string) bool {
	return func(list []string) bool { return slices.Contains(list, payload) }
}

// Metered waits until the hub's summaries cover all of the meter's readings. It returns their increase.
func (c *Company) Metered(ctx context.Context) (increase int, _ error) {
	var count int
	_, err := c.Payloads(ctx, Hub, Meters, func(summaries []string) bool {
		count, increase = 0, 0
		for _, text := range summaries {
			var s struct {
				Count  int
				Fields struct{ KWH struct{ Increase int } }
			}
			_ = json.Unmarshal([]byte(text), &s) // the count then falls short
			count += s.Count
			increase += s.Fields.KWH.Increase
		}
		return count >= c.Readings
	})
	if err == nil && count != c.Readings {
		err = fmt.Errorf("the summaries count %d of %d readings", count, c.Readings)
	}
	return increase, err
}

// Verify waits until the cluster's replicas are present and equal.
func (c *Company) Verify(ctx context.Context) error {
	return rig.Retry(ctx, func(ctx context.Context) error {
		_, err := c.Run(ctx, Nodes[0], "verify")
		return err
	})
}
