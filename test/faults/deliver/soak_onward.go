//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"petiole/test/faults/rig"
)

// This file has what becomes of the plants' messages after the hub: a bridge passes them on, and a clerk corrects rows.

// startBroker starts the mosquitto at the other end of the cluster's bridge.
func (c *company) startBroker(ctx context.Context, dir string) error {
	port, err := rig.FreePort()
	if err != nil {
		return err
	}
	conf, err := rig.WriteFile(dir, "mosquitto.conf", fmt.Sprintf("listener %d 127.0.0.1\nallow_anonymous true\n", port))
	if err != nil {
		return err
	}
	c.broker = &server{addr: rig.Addr(port), mqttPort: strconv.Itoa(port)}
	if c.broker.Process, err = rig.Start("mosquitto", conf+".log", "mosquitto", "-c", conf); err != nil {
		return err
	}
	return rig.Retry(ctx, func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", c.broker.addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// bridgeKey returns the key of a node's block mqtt that leads there.
func (c *company) bridgeKey() string {
	return fmt.Sprintf(`bridges: [{ url: "mqtt://%s", out: "+/data/#" }]`, c.broker.addr)
}

// correct changes the newest row that has no correction yet. The totals do not read its column.
func (c *company) correct() error {
	const sql = `BEGIN; SET LOCAL petiole.reason = 'soak';
		UPDATE data SET data = '"corrected"' WHERE (time, id) = (SELECT time, id FROM data WHERE data IS NULL ORDER BY time DESC LIMIT 1); COMMIT`
	_, err := c.postgres.SQL(database, sql)
	return err
}

// verifyCorrections checks that the sink has a record of each corrected row.
func (c *company) verifyCorrections() error {
	const sql = `SELECT concat_ws(' ', (SELECT count(*) FROM data WHERE data = '"corrected"'), (SELECT count(*) FROM petiole_changes))`
	counts, err := c.postgres.SQL(database, sql)
	rows, records, _ := strings.Cut(strings.TrimSpace(counts), " ")
	if err != nil || rows != records || rows == "0" {
		return errors.Join(err, fmt.Errorf("%s corrected rows have %s records", rows, records))
	}
	fmt.Printf("deliver: each of %s corrected rows has its record\n", rows)
	return nil
}
