//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/udprelay"
	"petiole/test/faults/rig"
)

const (
	siteName  = "hull"
	belowSite = 5 // of the plants
)

// addLine returns the block edges of a hub whose line the soak cuts.
func (c *company) addLine() (string, error) {
	port, err := rig.FreeUDPPort()
	if err != nil {
		return "", err
	}
	line, err := udprelay.New(rig.Addr(port))
	if err != nil {
		return "", err
	}
	c.lines = append(c.lines, line)
	return fmt.Sprintf("edges { listen: %q, advertise: %q }", rig.Addr(port), line.Addr()), nil
}

// startSite starts a hub that passes its plants' messages to the cluster, and the commands back.
func (c *company) startSite(ctx context.Context, dir, program string) error {
	edges, err := c.addLine()
	if err != nil {
		return err
	}
	if c.site, err = newServer(dir, siteName, program, limits{maxQueued: 1000}, edges+"\nlink { carrier: quic }"); err != nil {
		return err
	}
	if err := c.site.start(); err != nil {
		return err
	}
	for _, name := range []string{"DATA", "SUMS"} {
		if err := c.site.createStream(ctx, jetstream.StreamConfig{Name: name, MaxAge: maxAge}); err != nil {
			return err
		}
	}
	if err := c.applyFleet(ctx, dir); err != nil {
		return err
	}
	token, err := c.nodes[0].command(ctx, `edge join (\S+)`, "invite", siteName)
	if err != nil {
		return err
	}
	_, err = c.site.command(ctx, "", "join", token)
	return errors.Join(err, c.site.ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.Stream(ctx, "CMD")
		return err
	}))
}
