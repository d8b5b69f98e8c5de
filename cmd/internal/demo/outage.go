package demo

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/config"
)

// outagePasses is how many times Outage publishes the samples.
const outagePasses = 3

// outage is the state of [Outage].
type outage struct {
	*demo
	hub     *process
	edge    *process
	hubAddr string // the UDP address on which the hub listens for edges
	hubPort int    // the TCP port on which the hub listens for clients
	pin     string
}

// Outage runs an edge and a hub, and kills the hub while messages flow. It returns nil only if
// both hold exactly what was published, in order, and the edge serves a price meanwhile and answers a
// command from the hub.
func Outage(ctx context.Context, o Options) error {
	return run(ctx, o, time.Minute, func(d *demo) scenario { return &outage{demo: d, hubAddr: "127.0.0.1:-1"} })
}

// show is the demonstration itself.
func (d *outage) show(ctx context.Context) error {
	began := time.Now()
	took, err := d.startHub(ctx)
	if err != nil {
		return err
	}
	d.say("hub runs as process %d, ready %s after its start: clients on 127.0.0.1:%d, edges on %s (UDP)", d.hub.pid(), took, d.hubPort, d.hubAddr)
	if err := d.setPrice(ctx); err != nil {
		return err
	}
	if took, err = d.startEdge(ctx); err != nil {
		return err
	}
	st, err := d.status(ctx, "edge")
	if err != nil {
		return err
	}
	edgeURL := st.ClientURL
	d.say("edge runs as process %d, ready %s after its start: clients on %s", d.edge.pid(), took, strings.TrimPrefix(edgeURL, "nats://"))

	nc, err := d.connect(ctx, "edge")
	if err != nil {
		return err
	}
	if err := retry(ctx, func() error { return checkPrice(ctx, nc) }); err != nil {
		return err
	}
	d.say("the edge has imported the hub's bucket %s", priceBucket)
	pub := newPublisher(outagePasses)
	for i := range exports {
		if err := pub.attach(ctx, i, nc); err != nil {
			return err
		}
	}
	total := pub.total()
	d.say("publishing %d readings and receipts to the edge, each acknowledged after fsync", total)
	if err := pub.until(ctx, total/4); err != nil {
		return err
	}

	// Kill the hub in mid-transfer, when it has some of the messages but not all.
	before, err := d.waitThrough(ctx, 1, "edge")
	if err != nil {
		return err
	}
	flowing := make(chan error, 1)
	go func() { flowing <- pub.until(ctx, total/3) }()
	d.hub.kill()
	if err := <-flowing; err != nil {
		return err
	}
	d.say("hub killed (SIGKILL) while messages were under way; it had acknowledged at least %d", before.through)
	outage := time.Now()
	if err := pub.until(ctx, total*5/6); err != nil {
		return err
	}
	backlog, err := d.progress(ctx, "edge")
	if err != nil {
		return err
	}
	d.say("the edge kept working: %d acknowledged without a hub, %d wait for it", pub.acked(), backlog.behind)
	if err := checkPrice(ctx, nc); err != nil {
		return err
	}
	d.say("a client of the edge read a price without a hub: %s costs %s", article, price)

	go func() { flowing <- pub.until(ctx, total) }()
	if took, err = d.startHub(ctx); err != nil {
		return err
	}
	back := time.Now()
	d.say("hub is back as process %d after %s, ready %s after its start; publishing goes on meanwhile", d.hub.pid(), time.Since(outage).Round(10*time.Millisecond), took)
	r, err := d.drain(ctx, back, backlog.through, flowing, "edge")
	if err != nil {
		return err
	}
	if err := d.compare(ctx, nc, pub); err != nil {
		return err
	}
	d.say("first replayed message %s after the hub was back; %d replayed in %s, %.0f a second",
		r.first.Round(time.Millisecond), r.msgs, r.took.Round(time.Millisecond), float64(r.msgs)/r.took.Seconds())
	if err := d.command(ctx, nc); err != nil {
		return err
	}
	if err := d.deadband(ctx, nc); err != nil {
		return err
	}
	d.say("took %s in all", time.Since(began).Round(100*time.Millisecond))
	return d.reconcile(ctx)
}

// reconcile shows the hub's own answer to the question whether everything has arrived.
func (d *outage) reconcile(ctx context.Context) error {
	d.say("has everything arrived? `hub reconcile --from today` asks the edge:")
	var answer []byte
	err := retry(ctx, func() (err error) { // the restarted hub may not have listed the edge yet
		answer, err = exec.CommandContext(ctx, d.Hub, "reconcile", "--from", "today", "--store_dir", d.store("hub")).CombinedOutput()
		return err
	})
	for line := range strings.Lines(strings.ReplaceAll(string(answer), "\n\n", "\n")) {
		fmt.Fprint(d.Out, "  ", line)
	}
	if err != nil {
		return fmt.Errorf("hub reconcile: %w", err)
	}
	return nil
}

// The price that the hub sets, and that the edge imports.
const priceBucket, article, price = "PRICES", "coffee", "2.40"

// setPrice creates the bucket of prices at the hub.
func (d *outage) setPrice(ctx context.Context) error {
	hub, err := d.connect(ctx, "hub")
	if err != nil {
		return err
	}
	js, err := jetstream.New(hub)
	if err != nil {
		return err
	}
	prices, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: priceBucket})
	if err == nil {
		_, err = prices.PutString(ctx, article, price)
	}
	if err != nil {
		return fmt.Errorf("set a price at the hub: %w", err)
	}
	return nil
}

// checkPrice reads the price at the edge, and compares it with the hub's.
func checkPrice(ctx context.Context, edge *nats.Conn) error {
	js, err := jetstream.New(edge)
	if err != nil {
		return err
	}
	prices, err := js.KeyValue(ctx, priceBucket)
	if err != nil {
		return fmt.Errorf("open the bucket %s at the edge: %w", priceBucket, err)
	}
	got, err := prices.Get(ctx, article)
	if err != nil {
		return fmt.Errorf("read a price at the edge: %w", err)
	}
	if string(got.Value()) != price {
		return fmt.Errorf("the edge has the price %q, and the hub %q", got.Value(), price)
	}
	return nil
}

// commandSubject is the subject of the demonstration's command at the hub. The edge removes the prefix.
const commandSubject = "demo-edge.cmd.stop"

// command sends a request from the hub to a client of the edge, and shows the answer.
func (d *outage) command(ctx context.Context, edge *nats.Conn) error {
	_, err := edge.Subscribe("cmd.>", func(m *nats.Msg) {
		_ = m.Respond(fmt.Appendf(nil, "%s: done for %s", m.Subject, m.Data)) // ignore the error: the requester notices a missing response
	})
	if err != nil {
		return err
	}
	hub, err := d.connect(ctx, "hub")
	if err != nil {
		return err
	}
	// Retry, because the hub answers "no responders" until it has learned of the subscription at
	// the edge.
	return retry(ctx, func() error {
		began := time.Now()
		m, err := hub.RequestWithContext(ctx, commandSubject, []byte("press 7"))
		if err != nil {
			return fmt.Errorf("send a command to the edge: %w", err)
		}
		d.say("a client of the hub sent the command %s; the edge's client answered %q after %s", commandSubject, m.Data, time.Since(began).Round(10*time.Microsecond))
		return nil
	})
}

// startHub writes the hub's configuration and starts it. The system chooses the ports. A restart
// reuses the port for edges.
func (d *outage) startHub(ctx context.Context) (time.Duration, error) {
	conf := fmt.Sprintf("listen: \"127.0.0.1:-1\"\nserver_name: demo-hub\njetstream { store_dir: %q }\nedges {\n  listen: %q\n  users: [ { user: demo, password: %q, streams: \"PLANT_*\", read: KV_%s, permissions { subscribe: \"{name}.cmd.>\" } } ]\n}\n",
		d.store("hub"), d.hubAddr, d.password, priceBucket)
	p, took, err := d.start(ctx, config.Hub, "hub", conf)
	if err != nil {
		return 0, err
	}
	d.hub = p
	st, err := d.status(ctx, "hub")
	if err != nil {
		return 0, err
	}
	if st.Edges == nil {
		return 0, errors.New("the hub does not listen for edges")
	}
	d.hubAddr, d.pin = st.Edges.Addr, st.Edges.Fingerprint
	_, port, err := net.SplitHostPort(strings.TrimPrefix(st.ClientURL, "nats://"))
	if err != nil {
		return 0, fmt.Errorf("address of the hub: %w", err)
	}
	d.hubPort, err = strconv.Atoi(port)
	return took, err
}

// startEdge writes the edge's configuration and starts it.
func (d *outage) startEdge(ctx context.Context) (time.Duration, error) {
	var list strings.Builder
	for _, e := range exports {
		fmt.Fprintf(&list, "  { stream: %s, to: %s }\n", e.stream, e.to)
	}
	fmt.Fprintf(&list, "  { subjects: %q, to: %s, reduce: %q }\n", ovenSubject, ovenStream, ovenRule)
	conf := fmt.Sprintf("listen: \"127.0.0.1:-1\"\nserver_name: demo-edge\njetstream { store_dir: %q }\nhub {\n  urls: [\"quic://%s\"]\n  user: demo, password: %q\n  tls { pinned: %q }\n}\nlive: [{ down: \"cmd.>\", prefix: demo-edge }]\nimports: [{ bucket: %s }]\nexports: [\n%s]\n",
		d.store("edge"), d.hubAddr, d.password, d.pin, priceBucket, list.String())
	p, took, err := d.start(ctx, config.Edge, "edge", conf)
	d.edge = p
	return took, err
}

// compare reads the streams of edge and hub and compares them with what was published.
func (d *outage) compare(ctx context.Context, edge *nats.Conn, pub *publisher) error {
	hub, err := d.connect(ctx, "hub")
	if err != nil {
		return err
	}
	d.say("reading both sides back through NATS clients")
	t := newTable(d.Out)
	for i, e := range exports {
		err := errors.Join(t.check(ctx, "edge", edge, e.stream, pub.sent[i]), t.check(ctx, "hub", hub, e.to, pub.sent[i]))
		if err != nil {
			return err
		}
	}
	if err := t.end(); err != nil {
		return err
	}
	d.say("edge and hub hold exactly what was published: %d messages, once, in order, byte for byte", pub.total())
	return nil
}

// lookAround prints commands that the user can try next.
func (d *outage) lookAround() {
	fmt.Fprintln(d.Out)
	if !d.Keep {
		fmt.Fprintln(d.Out, "`edge demo --keep` leaves both running, to look around with the nats CLI and `edge status`.")
		return
	}
	st, err := d.status(context.Background(), "edge")
	if err != nil {
		fmt.Fprintln(d.Out, err)
		return
	}
	hub := fmt.Sprintf("nats://127.0.0.1:%d", d.hubPort)
	fmt.Fprintln(d.Out, "Look around:")
	for _, line := range []string{
		"nats -s " + st.ClientURL + " stream ls",
		"nats -s " + st.ClientURL + " pub plant.test hello",
		"nats -s " + hub + " stream view PLANT_READINGS",
		"nats -s " + hub + " stream info PLANT_SALES",
		"nats -s " + hub + " kv put " + priceBucket + " " + article + " 2.60",
		"nats -s " + st.ClientURL + " kv get " + priceBucket + " " + article,
		"nats -s " + hub + " request " + commandSubject + " 'press 8'",
		d.Edge + " status -sd " + d.store("edge"),
		d.Edge + " export ls -sd " + d.store("edge"),
		d.Edge + " export try every=1h fields=wert --stream READINGS -sd " + d.store("edge"),
		d.Hub + " status -sd " + d.store("hub"),
		"kill -9 " + strconv.Itoa(d.hub.pid()) + "    # and publish on",
	} {
		fmt.Fprintln(d.Out, "  "+line)
	}
}
