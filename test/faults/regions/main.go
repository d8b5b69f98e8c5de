//go:build linux

// Command regions moves a stream between two clusters of three nodes, whose routes and gateways use TLS.
//
// In the case "shops", shops and clients of both regions fill one table and read one bucket, while the stream
// and the bucket move south and back. It starts PostgreSQL itself. The case "pause" measures how long a move
// keeps a publisher waiting.
//
//	go run ./test/faults/regions -cases shops
//	go run ./test/faults/regions -cases pause -megabytes 1000 -nats-server PATH
package main

import (
	"context"
	"path/filepath"
	"time"

	"petiole/test/faults/rig"
)

const stream = "SALES"

func main() { rig.Main("regions", run) }

func run(ctx context.Context, args []string) error {
	var chosen []string
	var p pauses
	c := rig.NewCommand("regions")
	c.NeedsHub, c.Timeout = true, 30*time.Minute
	c.Choice(&chosen, "cases", []string{"shops", "pause"}, "the cases")
	rounds := c.Int("rounds", 1, "how often the case shops moves south and back")
	c.IntVar(&p.megabytes, "megabytes", 10, "size of the stream in the case pause")
	c.DurationVar(&p.limit, "limit", time.Second, "longest pause that passes")
	c.StringVar(&p.natsServer, "nats-server", "", "nats-server binary to measure in the case pause, too")
	if err := c.Parse(args); err != nil {
		return err
	}
	return c.Work(ctx, func(ctx context.Context, dir string, programs rig.Programs) error {
		return rig.Cases("regions", chosen, func(name string) error {
			if name == "pause" {
				return p.run(ctx, dir, programs.Hub)
			}
			return runShops(ctx, filepath.Join(dir, name), programs, *rounds)
		})
	})
}

// withRegions calls fn with two regions that have not started.
func withRegions(dir, program string, fn func(north, south *rig.Region) error) error {
	all, err := rig.NewRegions(dir, program, map[string]int{"north": 3, "south": 3})
	if err != nil {
		return err
	}
	for _, r := range all {
		defer r.Close()
	}
	return fn(all["north"], all["south"])
}
