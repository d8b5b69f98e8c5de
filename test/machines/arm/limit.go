//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
	"petiole/test/machines/steps"
)

const (
	limitMiB      = 768  // what the manual promises a 32-bit edge
	unmappableMiB = 2100 // more than any 32-bit program can map
	messageSize   = 256 << 10

	insufficientResources jetstream.ErrorCode = 10023
)

// limit fills a 32-bit edge, and tries the remedies that it names. Then it gives it a stream that only
// a 64-bit edge can open.
func (s *site) limit(ctx context.Context) error {
	small, full, large := s.newStream("SMALL"), s.newStream("FULL"), s.newStream("LARGE")
	return steps.Do(ctx,
		s.edgeOn(armv7), small.create, small.add(1), full.create, full.fill, s.reports("messages are refused"), s.kill,
		s.edgeOn(armv7), full.intact, s.kill,
		s.edgeOn(arm64), full.add(10), s.stopEdge,
		s.edgeOn(armv7), full.purge, steps.Eventually(full.add(1)), s.stopEdge,

		s.edgeOn(amd64), large.create, large.add(unmappableMiB), s.stopEdge,
		s.edgeOn(armv7), large.refuses(1), s.reports("LARGE.*cannot be opened"), small.add(1), small.intact, s.stopEdge,
		s.edgeOn(amd64), large.intact)
}

// reports expects that the edge's check fails with this problem, and names the remedy.
func (s *site) reports(problem string) steps.Action {
	return steps.Eventually(func(ctx context.Context) error {
		out, err := s.AtEdge(ctx, "status", "--check")
		if err == nil {
			return fmt.Errorf("status --check passes: %s", out)
		}
		fmt.Print(out)
		return steps.Match("status --check", out, problem+".*64-bit")
	})
}

// stream is one of the edge's streams, with large messages.
type stream struct {
	site      *site
	name      string
	publisher rig.Asker
}

func (s *site) newStream(name string) *stream {
	return &stream{s, name, rig.Asker{Ledger: rig.NewLedger(), Prefix: name + ".", Rows: &rig.Sized{Min: messageSize, Max: messageSize}}}
}

func (s *stream) create(ctx context.Context) error {
	return s.site.CreateStream(ctx, s.name, s.name+".>")
}

// add publishes that many MiB. It returns the first refusal.
func (s *stream) add(mib int) steps.Action {
	return withClient(s.site.EdgeAddr, func(ctx context.Context, js jetstream.JetStream) error {
		s.publisher.NC = js.Conn()
		for range mib * (1 << 20 / messageSize) {
			answer, err := s.publisher.Publish(ctx)
			if err != nil {
				return err
			}
			if answer.Refused != nil {
				return answer.Refused
			}
		}
		return nil
	})
}

// fill expects a refusal within a tenth of the limit. The edge counts its files' pages, at checkpoints.
func (s *stream) fill(ctx context.Context) error {
	if err := s.add(limitMiB * 9 / 10)(ctx); err != nil {
		return fmt.Errorf("below the limit: %w", err)
	}
	return s.refuses(limitMiB * 2 / 10)(ctx)
}

// refuses expects that the stream has no room for that many MiB.
func (s *stream) refuses(mib int) steps.Action {
	return func(ctx context.Context) error {
		err := s.add(mib)(ctx)
		if refusal, ok := errors.AsType[*jetstream.APIError](err); !ok || refusal.ErrorCode != insufficientResources {
			return fmt.Errorf("%s beyond the limit: got %v, want error %d", s.name, err, insufficientResources)
		}
		n, _ := s.publisher.Ledger.Acknowledged()
		fmt.Printf("arm: %s after %d MiB: %v\n", s.name, n*messageSize>>20, err)
		return nil
	}
}

func (s *stream) purge(ctx context.Context) error {
	return withClient(s.site.EdgeAddr, func(ctx context.Context, js jetstream.JetStream) error {
		stream, err := js.Stream(ctx, s.name)
		if err != nil {
			return err
		}
		return stream.Purge(ctx)
	})(ctx)
}

// intact reads all acknowledged messages.
func (s *stream) intact(ctx context.Context) error {
	held, err := s.site.ReadEdge(ctx, s.name, 1)
	if err != nil {
		return err
	}
	return steps.Judge(s.publisher.Ledger.Check(s.name, held))
}
