package hours

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/fleetfile"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/storetest"
	"petiole/test/scenario"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

var london, _ = time.LoadLocation("Europe/London")

// at reads a local time of 2027, such as "03-01 08:00". That day is a Monday.
func at(text string) time.Time {
	t, err := time.ParseInLocation("2006-01-02 15:04", "2027-"+text, london)
	if err != nil {
		panic(err)
	}
	return t
}

func sleepUntil(text string) { time.Sleep(time.Until(at(text))) }

// chain is a hub with its shops.
type chain struct {
	*scenario.Site
	hubs []*scenario.Machine
}

// newChain starts a hub with a sink of SALES.
func newChain(s *scenario.Site, nodes ...string) *chain {
	return &chain{s, s.Hubs(fmt.Sprintf(`sinks: [{ stream: SALES, directory: %q, every: "1h" }]`, s.T.TempDir()), nodes...)}
}

// hub returns a node that runs.
func (c *chain) hub() *scenario.Machine {
	for _, m := range c.hubs {
		if m.Node() != nil {
			return m
		}
	}
	return nil
}

// open applies a fleet file with these hours for all shops.
func (c *chain) open(rules string) planning.FleetResult {
	return c.apply(fmt.Sprintf(`
groups: [{ edges: ["*"], exports: [{ subjects: ["pos.>"], to: SALES, keep: "7d", origin: true, expect: "3h open" }] }]
hours: [{ edges: ["*"], zone: "Europe/London", open: %q, close: [SALES] }]`, rules))
}

func (c *chain) apply(text string) (result planning.FleetResult) {
	path := filepath.Join(c.T.TempDir(), "fleet.conf")
	c.Must("write the fleet file", os.WriteFile(path, []byte(text), 0o600))
	file, _, err := fleetfile.Read(path)
	c.Must("read the fleet file", err)
	req := planning.FleetRequest{File: file, Yes: true}
	c.Await("apply", func() error { return c.hub().Do(planning.FleetApplyCommand, req, &result) })
	return result
}

// pause does what `hub edges pause PATTERN --until TIME --close` does.
func (c *chain) pause(pattern, until string) (results []upkeep.ProfileResult) {
	req := upkeep.ProfileRequest{Pattern: pattern, Until: at(until), Close: new("holiday")}
	c.Must("pause", c.hub().Do(upkeep.PauseCommand, req, &results))
	return results
}

// admit lets a machine join. Without exports, it gets those of the fleet file.
func (c *chain) admit(m *scenario.Machine, exports ...plan.Export) *scenario.Machine {
	token, err := c.hub().Invite(m.Name, registry.Rights{Exports: exports})
	c.Must("invite", err)
	c.Must("join", m.Join(token))
	return m
}

// addShop returns a shop that has made a sale.
func (c *chain) addShop(name string) *scenario.Machine {
	shop := c.admit(c.Edge("", name))
	c.sell(shop, 1)
	return shop
}

func (c *chain) addStream(m *scenario.Machine, name string, subjects ...string) {
	js, err := c.Connect(m, nats.NoReconnect()).JetStream()
	c.Must("use JetStream", err)
	_, err = js.AddStream(&nats.StreamConfig{Name: name, Subjects: subjects})
	c.Must("add the stream", err)
}

func (c *chain) sell(shop *scenario.Machine, n int) {
	till := c.Connect(shop, nats.NoReconnect())
	defer till.Close()
	js, err := till.JetStream()
	c.Must("use JetStream", err)
	for range n {
		c.Await("sell", func() error {
			_, err := js.Publish("pos.sale", []byte("1"))
			return err
		})
	}
}

// states returns each edge's worst state in the time up to until, as `hub reconcile` lists them.
func (c *chain) states(until time.Time) (string, error) {
	var r completeness.Report
	err := c.hub().Do(completeness.ReportCommand, completeness.Request{Stream: "SALES", Until: until, Fresh: true}, &r)
	if err != nil || len(r.Blocks) != 1 || r.Blocks[0].Problem != "" || len(r.Silent) > 0 {
		return "", fmt.Errorf("%+v, %v", r, err)
	}
	var words []string
	for _, shop := range r.Blocks[0].Shops {
		words = append(words, fmt.Sprint(shop.Edge, " ", completeness.Worst(shop.Periods, r.Interval)))
	}
	return strings.Join(words, ", "), nil
}

// alarms returns what fails the hub's check.
func (c *chain) alarms() (string, error) {
	st, err := c.hub().Status()
	var lines []string
	for _, trouble := range st.Troubles() {
		lines = append(lines, trouble.Text)
	}
	return strings.Join(lines, "\n"), err
}

// want waits for these states of all time up to now, and for that many alarms, which have these texts.
func (c *chain) want(states string, alarms ...string) {
	c.T.Helper()
	until := time.Now()
	c.Await(states, func() error {
		got, err := c.states(until)
		if err != nil || got != states {
			return fmt.Errorf("got %s, %v", got, err)
		}
		got, err = c.alarms()
		ok := err == nil && len(strings.FieldsFunc(got, func(r rune) bool { return r == '\n' })) == len(alarms)
		for _, text := range alarms {
			ok = ok && strings.Contains(got, text)
		}
		if !ok {
			return fmt.Errorf("the check says %q, %v; want %q", got, err, alarms)
		}
		return nil
	})
}
