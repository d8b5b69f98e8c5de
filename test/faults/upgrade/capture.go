//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// runCaptures checks that the old edge refuses a store while an export has except or duplicate_window, and
// opens it with its backlog once they are removed.
func runCaptures(ctx context.Context, with setup) error {
	s := &rig.Site{Dir: with.dir, Programs: with.old.Programs}
	if err := errors.Join(os.MkdirAll(s.Dir, 0o755), s.Prepare()); err != nil {
		return err
	}
	defer s.Close()
	var sales uint64
	sell := func(edge, setting string) error {
		return withNewEdge(s, edge, fmt.Sprintf("exports: [{ subjects: \"till.>\", to: FORMAT8 %s }]\n", setting), func(js jetstream.JetStream) error {
			sales++
			if ack, err := js.Publish(ctx, "till.sale", nil, jetstream.WithMsgID(fmt.Sprint(sales))); err != nil || ack.Sequence != sales {
				return errors.Join(fmt.Errorf("sale %d got %+v", sales, ack), err)
			}
			return nil
		})
	}
	for _, setting := range []string{`except: "till.debug"`, `duplicate_window: "2d"`} {
		err := errors.Join(sell(with.now.Edge, ", "+setting), refused("edge", setting, s.StartEdge))
		if err == nil {
			err = errors.Join(sell(with.now.Edge, ""), sell(with.old.Edge, ""))
		}
		if err != nil {
			return withLogs(err, s)
		}
	}
	return nil
}
