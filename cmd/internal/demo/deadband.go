package demo

import (
	"context"
	"fmt"
	"math"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The export that sends only an oven's changes.
const (
	ovenSubject, ovenStream = "oven.temp", "PLANT_OVEN"
	ovenRule                = "changes deadband=2"
	ovenReadings            = 1000
	ovenOff                 = "20.0" // the last reading, which is far outside the deadband
)

// ovenReading returns the i-th temperature, from 1. A thermostat makes it swing, and the sensor jitters.
func ovenReading(i int) []byte {
	if i == ovenReadings {
		return []byte(ovenOff)
	}
	return fmt.Appendf(nil, "%.1f", 180+6*math.Sin(float64(i)/25)+0.3*math.Sin(float64(i*i)))
}

// deadband publishes the oven's readings at the edge, and shows how few reach the hub.
func (d *outage) deadband(ctx context.Context, edge *nats.Conn) error {
	for i := 1; i <= ovenReadings; i++ {
		if err := edge.Publish(ovenSubject, ovenReading(i)); err != nil {
			return err
		}
	}
	hub, err := d.connect(ctx, "hub")
	if err != nil {
		return err
	}
	js, err := jetstream.New(hub)
	if err != nil {
		return err
	}
	return retry(ctx, func() error {
		stream, err := js.Stream(ctx, ovenStream)
		if err != nil {
			return fmt.Errorf("open %s at the hub: %w", ovenStream, err)
		}
		last, err := stream.GetLastMsgForSubject(ctx, ovenSubject)
		if err != nil {
			return fmt.Errorf("read %s at the hub: %w", ovenStream, err)
		}
		if string(last.Data) != ovenOff {
			return fmt.Errorf("the oven's last temperature at the hub is %s, not %s", last.Data, ovenOff)
		}
		d.say("an export with the rule %q sent %d of a simulated oven's %d readings, and saved %d %%",
			ovenRule, last.Sequence, ovenReadings, 100*(ovenReadings-last.Sequence)/ovenReadings)
		return nil
	})
}
