// Command mqttcuts publishes numbered rows to an edge with Paho's MQTT client, while it cuts the edge's
// power and kills its hub. At the end the hub must have every row that was sent at QoS 1, and exactly
// one copy of every row that was sent at QoS 2. It needs root to mount the edge's disk.
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/paho"
	"github.com/eclipse/paho.golang/paho/session"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const stream = "PLANT"

func main() {
	rig.Main("mqttcuts", func(ctx context.Context, args []string) error {
		cmd := rig.NewCommand("mqttcuts")
		cmd.NeedsHub, cmd.Mounts, cmd.Timeout = true, true, time.Hour
		cuts := cmd.Int("cuts", 200, "number of power cuts")
		data := cmd.String("data", "", "directory of files whose lines are the rows (default: the samples of this repository)")
		if err := cmd.Parse(args); err != nil {
			return err
		}
		rows, err := rig.RowsOrSamples(*data)
		if err != nil {
			return err
		}
		return cmd.Work(ctx, func(ctx context.Context, dir string, p rig.Programs) error { return run(ctx, dir, p, rows, *cuts) })
	})
}

func run(ctx context.Context, dir string, programs rig.Programs, rows []rig.Row, cuts int) (err error) {
	disk, err := rig.NewDisk(dir, 1<<30)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	site := &rig.Site{Dir: dir, Programs: programs, EdgeStore: filepath.Join(disk.MountPoint, "store"), Exports: []rig.Export{{Stream: stream, To: stream}}}
	defer site.Close()
	port, err := rig.FreePort()
	if err := errors.Join(err, site.Prepare(), site.WriteEdgeConfig(fmt.Sprintf("mqtt { listen: %q }\n", rig.Addr(port)))); err != nil {
		return err
	}
	if err := errors.Join(site.StartHub(), site.StartEdge()); err != nil {
		return err
	}
	if err := site.CreateStream(ctx, stream, "plant.>"); err != nil {
		return err
	}
	devices := []*device{{qos: 1, rows: rows}, {qos: 2, rows: rows}}
	for _, d := range devices {
		if err := d.connect(ctx, rig.Addr(port)); err != nil {
			return err
		}
	}

	for cut := range cuts {
		// Offer the next share of the rows, and cut the power when a part of it is acknowledged.
		upTo, share := len(rows)*(cut+1)/(cuts+1), len(rows)/(cuts+1)
		if err := advance(ctx, devices, upTo, upTo-rand.IntN(share+1)); err != nil {
			return fmt.Errorf("before cut %d: %w", cut+1, err)
		}
		if err := cutPower(site.Edge, disk); err != nil {
			return err
		}
		switch {
		case rand.IntN(4) > 0:
		case site.Hub.Alive():
			site.Hub.Kill()
		default:
			err = site.StartHub()
		}
		if err := errors.Join(err, site.StartEdge()); err != nil {
			return err
		}
	}
	if !site.Hub.Alive() {
		err = site.StartHub()
	}
	if err := errors.Join(err, advance(ctx, devices, len(rows), len(rows))); err != nil {
		return err
	}
	fmt.Printf("%d power cuts\n", cuts)
	return verify(ctx, site, devices)
}

// cutPower ends the edge, and discards what it has not synced. It stops the edge's threads first,
// because ext4 lets a sync succeed that the shutdown interrupts.
func cutPower(edge *rig.Process, disk *rig.Disk) error {
	root, err := os.Open(disk.MountPoint)
	if err != nil {
		return err
	}
	err = errors.Join(edge.Signal(syscall.SIGSTOP), edge.Freeze(), rig.Shutdown(root), root.Close())
	edge.Kill()
	return errors.Join(err, disk.Close(), disk.Mount())
}

// device publishes each row once. Repeats are left to Paho, which keeps a persistent session. It is
// Paho's client for MQTT 5: the older one forgets that it has sent PUBREL, and so doubles messages.
type device struct {
	qos    byte
	rows   []rig.Row
	client *autopaho.ConnectionManager
	begun  int // the number of rows that were given to publish
	acked  atomic.Int64
	failed atomic.Pointer[error]
}

// window limits a device's rows in flight.
const window = 32

func (d *device) topic() string { return "plant/qos" + strconv.Itoa(int(d.qos)) }

func (d *device) payload(row int) string { return fmt.Sprintf("%d,%s", row, d.rows[row].Data) }

// connect keeps the device connected until ctx ends.
func (d *device) connect(ctx context.Context, addr string) (err error) {
	d.client, err = autopaho.NewConnection(ctx, autopaho.ClientConfig{
		ServerUrls: []*url.URL{{Scheme: "mqtt", Host: addr}}, SessionExpiryInterval: 3600,
		ReconnectBackoff: autopaho.NewConstantBackoff(20 * time.Millisecond),
		ClientID:         d.topic(), PacketTimeout: time.Hour,
	})
	return err
}

// publish returns when the row is acknowledged. It tries again only if Paho has not taken the row.
func (d *device) publish(ctx context.Context, row int) {
	for ctx.Err() == nil {
		switch _, err := d.client.Publish(ctx, &paho.Publish{Topic: d.topic(), QoS: d.qos, Payload: []byte(d.payload(row))}); {
		case err == nil:
			d.acked.Add(1)
			return
		case errors.Is(err, autopaho.ConnectionDownError), errors.Is(err, session.ErrNoConnection):
			time.Sleep(20 * time.Millisecond)
		default:
			d.failed.Store(new(fmt.Errorf("row %d at QoS %d: %w", row, d.qos, err)))
			return
		}
	}
}

// advance lets the devices publish the rows before upTo, until each has acked acknowledgements.
func advance(ctx context.Context, devices []*device, upTo, acked int) error {
	for {
		reached := true
		for _, d := range devices {
			if err := d.failed.Load(); err != nil {
				return *err
			}
			have := int(d.acked.Load())
			for ; d.begun < min(upTo, have+window); d.begun++ {
				go d.publish(ctx, d.begun)
			}
			reached = reached && have >= acked
		}
		if reached {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d and %d of %d rows are acknowledged: %w", devices[0].acked.Load(), devices[1].acked.Load(), acked, ctx.Err())
		case <-time.After(time.Millisecond):
		}
	}
}

// verify waits until the hub has caught up with the edge, and counts the copies of each row there.
func verify(ctx context.Context, site *rig.Site, devices []*device) error {
	total, _, err := rig.StreamLastAt(ctx, site.EdgeURL(), stream)
	if err := errors.Join(err, site.WaitHub(ctx, stream, total)); err != nil {
		return err
	}
	nc, err := nats.Connect(site.HubURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	consumer, err := js.OrderedConsumer(ctx, stream, jetstream.OrderedConsumerConfig{})
	if err != nil {
		return err
	}
	messages, err := consumer.Messages()
	if err != nil {
		return err
	}
	defer messages.Stop()
	type row struct{ topic, payload string }
	copies := map[row]int{}
	for more := true; more; {
		m, err := messages.Next(jetstream.NextContext(ctx))
		if err != nil {
			return err
		}
		meta, err := m.Metadata()
		if err != nil {
			return err
		}
		copies[row{strings.ReplaceAll(m.Subject(), ".", "/"), string(m.Data())}]++
		more = meta.NumPending > 0
	}
	for _, d := range devices {
		var missing, repeated int
		for i := range d.rows {
			n := copies[row{d.topic(), d.payload(i)}]
			missing, repeated = missing+max(1-n, 0), repeated+max(n-1, 0)
		}
		fmt.Printf("QoS %d: %d rows; at the hub %d are missing and %d repeated\n", d.qos, len(d.rows), missing, repeated)
		if missing > 0 || repeated > 0 && d.qos == 2 {
			err = errors.New("the hub lacks a row, or has one twice that was sent at QoS 2")
		}
	}
	return err
}
