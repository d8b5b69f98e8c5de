package orders

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/fleetfile"
	"petiole/hub/fleet/registry"
	"petiole/hub/orders"
	"petiole/internal/base/health"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/storetest"
	"petiole/test/scenario"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

const (
	ordersStream, receiptsStream = "ORDERS", "ORDERS_RECEIPTS"

	mqttPort        = 1883
	hubSettings     = "mqtt { host: 0.0.0.0, port: 1883 }\n"
	gatewaySettings = hubSettings + `authorization { users: [
		{ user: press, password: secret }, { user: lathe, password: secret }, { user: screen, password: secret }
	] }`

	lazySync = `sync_interval: "30s"`

	// moment is the time in which a change crosses sound links, and its answer returns.
	moment = 5 * time.Second
)

// layout describes a company. Each has the gateways gw1 and gw2.
type layout struct {
	nodes        int  // of head office
	plantNodes   int  // of the site "hull" between head office and the gateways; 0: there is none
	joinsLater   bool // the script lets the site join
	pair         bool // the gateways share their orders
	within       time.Duration
	officeWithin time.Duration // for the site
	linger       bool          // the gateways have a metered line
	gatewayStore string        // the gateways' block `jetstream`
}

var (
	single    = layout{nodes: 1, within: time.Hour}
	withPlant = layout{nodes: 1, within: time.Hour, plantNodes: 1, officeWithin: time.Hour}
)

// world is a company, and the record of what its publishers and machines have seen.
type world struct {
	*scenario.Site
	layout
	record
	office   []*scenario.Machine
	plant    []*scenario.Machine
	gateways []*gateway
	machines []*machine
	laptops  []*machine // they have the logins of machines
}

// gateway is a name at the hub.
type gateway struct {
	name string
	*computer
	former []*computer
}

// computer is one of a gateway's computers.
type computer struct {
	*scenario.Machine
	gateway  *gateway
	scrapped bool            // it was replaced, and has never linked since
	listed   map[uint64]bool // the orders that `hub edges replace` has listed for it
}

func run(t *testing.T, seed uint64, l layout, script func(*world)) {
	scenario.Run(t, seed, func(s *scenario.Site) {
		w := &world{Site: s, layout: l, office: s.Hubs(hubSettings, []string{"a", "b", "c", "d", "e"}[:l.nodes]...)}
		defer func() {
			for _, m := range slices.Concat(w.machines, w.laptops) {
				m.switchOff()
			}
		}()
		w.open()
		script(w)
	})
}

// eachHub runs script with a single hub and with a cluster.
func eachHub(t *testing.T, script func(*world)) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) { run(t, 1, layout{nodes: nodes, within: time.Hour}, script) })
	}
}

// open applies the fleet files, and lets the site and the gateways join.
func (w *world) open() {
	if w.plantNodes > 0 {
		w.plant = w.Hubs(hubSettings, []string{"p", "q", "r"}[:w.plantNodes]...)
		w.apply(w.office[0], fmt.Sprintf(`{ within: %q }`, w.officeWithin))
		if !w.joinsLater {
			w.join(w.plant[0], w.office[0], "hull")
		}
	}
	w.apply(w.hubs()[0], fmt.Sprintf(`{ from: %q, to: "cmd.{user}.>", within: %q }`, w.from("{name}"), w.within))
	for _, name := range []string{"gw1", "gw2"} {
		g := &gateway{name: name}
		g.computer = w.addComputer(g, name)
		w.gateways = append(w.gateways, g)
		w.join(g.Machine, w.hubs()[0], name)
	}
	time.Sleep(moment)
}

// addComputer starts an edge that has not joined.
func (w *world) addComputer(g *gateway, name string) *computer {
	c := &computer{Machine: w.AddEdge(name), gateway: g}
	settings := gatewaySettings
	if w.linger {
		settings += "\nlink { linger: \"1m\" }"
	}
	c.Configure(settings, w.gatewayStore)
	c.Start()
	return c
}

// hubs returns the nodes to which the gateways link.
func (w *world) hubs() []*scenario.Machine {
	if w.plant != nil {
		return w.plant
	}
	return w.office
}

// from returns how the subjects of a gateway's orders begin.
func (w *world) from(gateway string) string {
	if w.pair && gateway != mistyped {
		gateway = "line"
	}
	if w.plantNodes > 0 {
		return "orders.hull." + gateway
	}
	return "orders." + gateway
}

// apply does what `hub fleet apply` does, for a file that gives the gateways or the site one entry of `orders`.
func (w *world) apply(at *scenario.Machine, entry string) {
	w.T.Helper()
	w.Await("apply the fleet file", func() error { return w.tryApply(at, entry) })
}

func (w *world) tryApply(at *scenario.Machine, entry string) error {
	w.T.Helper()
	path := filepath.Join(w.T.TempDir(), "fleet.conf")
	w.Must("save the fleet file", os.WriteFile(path, fmt.Appendf(nil, `groups: [{ edges: ["gw*", "hull"], orders: [%s] }]`, entry), 0o600))
	file, _, err := fleetfile.Read(path)
	w.Must("read the fleet file", err)
	request := planning.FleetRequest{File: file, Yes: true}
	var r planning.FleetResult
	err = at.Do(planning.FleetApplyCommand, request, &r)
	if err == nil && !r.Done {
		return fmt.Errorf("%+v", r)
	}
	return err
}

func (w *world) join(m, above *scenario.Machine, name string) {
	w.T.Helper()
	var token string
	w.Await("invite "+name, func() (err error) {
		token, err = above.Invite(name, registry.Rights{})
		return err
	})
	w.Must("join as "+name, m.Join(token))
	time.Sleep(moment)
}

// swap gives a gateway a new computer. The old one is collected, unless it is scrapped.
func (w *world) swap(g *gateway) {
	w.T.Helper()
	old := g.computer
	request := &planning.InviteRequest{Name: g.name, Replace: true, Collect: !old.scrapped, Valid: time.Hour, Yes: true}
	var response planning.InviteResponse
	w.Await("replace "+g.name, func() error { return running(w.hubs()).Do(request.Command(), request, &response) })
	old.listed = map[uint64]bool{}
	for line := range strings.Lines(strings.Join(response.Warnings, "\n")) {
		var number uint64
		if _, err := fmt.Sscanf(line, "  order %d on", &number); err == nil {
			old.listed[number] = true
		}
	}
	g.former = append(g.former, old)
	g.computer = w.addComputer(g, fmt.Sprintf("%s-spare%d", g.name, len(g.former)))
	w.Must("join", g.Join(response.Tokens[0].Token))
}

// running returns the first of the machines that runs, or nil.
func running(machines []*scenario.Machine) *scenario.Machine {
	for _, m := range machines {
		if m.Node() != nil {
			return m
		}
	}
	return nil
}

// leader waits until one of the nodes leads a stream.
func (w *world) leader(nodes []*scenario.Machine, stream string) (m *scenario.Machine, st *jetstream.Stream) {
	w.T.Helper()
	w.Await("a leader of "+stream, func() error {
		for _, m = range nodes {
			if st = streamAt(m, stream); st != nil && st.Leading() {
				return nil
			}
		}
		return api.ErrClusterNotAvail
	})
	return m, st
}

// streamAt returns a stream of a running program, or nil.
func streamAt(m *scenario.Machine, name string) *jetstream.Stream {
	if m.Node() == nil {
		return nil
	}
	st, _ := m.Node().Engine.Stream(name)
	return st
}

// list does what `hub orders` does.
func (w *world) list(at *scenario.Machine, text string) []orders.Row {
	w.T.Helper()
	var l orders.Listing
	w.Await("hub orders", func() error { return at.Do(orders.ListCommand, orders.ListRequest{Text: text}, &l) })
	return l.Orders
}

// says waits until head office's line about an order contains a text.
func (w *world) says(j *job, want string) {
	w.T.Helper()
	w.Await(fmt.Sprintf("%q about %s", want, j.text), func() error {
		rows := w.list(running(w.office), j.text)
		if len(rows) != 1 || !strings.Contains(fmt.Sprintf("%s: %s", rows[0].State, rows[0].Why), want) {
			return fmt.Errorf("the hub lists %+v", rows)
		}
		return nil
	})
}

// failing returns the conditions that fail the check of m, and have one of the codes.
func (w *world) failing(m *scenario.Machine, codes ...health.Code) health.List {
	w.T.Helper()
	st, err := m.Status()
	w.Must("the status of "+m.Name, err)
	return slices.DeleteFunc(st.Conditions.Failing(), func(c health.Condition) bool {
		return len(codes) > 0 && !slices.Contains(codes, c.Code)
	})
}

// alarms waits until the check of m fails with that code and text.
func (w *world) alarms(m *scenario.Machine, code health.Code, text string) {
	w.T.Helper()
	w.Await(fmt.Sprintf("%s with %q at %s", code, text, m.Name), func() error {
		if !strings.Contains(messages(w.failing(m, code)), text) {
			return fmt.Errorf("it has %q", messages(w.failing(m)))
		}
		return nil
	})
}

func messages(list health.List) (text string) {
	for _, c := range list {
		text += fmt.Sprintf("%s [%s]\n", c.Message(), c.Code)
	}
	return text
}

// cutOff cuts a computer's link.
func (w *world) cutOff(c *computer) { w.Cut(c.Machine, w.hubs()...) }
