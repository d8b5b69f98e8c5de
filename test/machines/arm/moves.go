//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
	"petiole/test/machines/steps"
)

// Each store moves in all six directions. The link joins each pair of different architectures.
var rounds = []struct{ edge, hub arch }{
	{armv7, amd64}, {amd64, arm64}, {arm64, armv7}, {armv7, arm64}, {arm64, amd64}, {amd64, armv7}, {armv7, amd64},
}

// moves kills the programs under load, and gives their stores to other architectures. The edge's store
// then has a backlog, an import, and a message for an MQTT session.
func (s *site) moves(ctx context.Context) error {
	till := steps.NewTill(s.EdgeAddr, s.HubAddr)
	killUnderLoad := func(ctx context.Context) error { return till.SellUntil(ctx, 1000, s.kill) }
	first, last := rounds[0], rounds[len(rounds)-1]
	actions := []steps.Action{
		s.hubOn(first.hub), s.setPrice("0"), s.edgeOn(first.edge), s.join, steps.Eventually(s.hasPrice("0")),
		panel("", "-E"), oven("0"), s.kill,
	}
	for i, on := range rounds {
		before, now := strconv.Itoa(i), strconv.Itoa(i+1)
		actions = append(actions,
			s.edgeOn(on.edge), s.hasPrice(before), panel("^"+before+"\n$", "-C", "1"),
			s.hubOn(on.hub), s.setPrice(now), steps.Eventually(s.hasPrice(now)), till.Audit, servesPages,
			// A clean stop moves the sales from the log into the stream's file.
			s.stopEdge, s.edgeOn(on.edge), till.Audit, killUnderLoad,
			s.edgeOn(on.edge), oven(now), killUnderLoad, s.verify)
	}
	return steps.Do(ctx, append(actions, s.edgeOn(last.edge), s.hubOn(last.hub), till.Audit)...)
}

func (s *site) join(ctx context.Context) error {
	token, err := s.Invite(ctx, "--import", "KV_PRICES")
	if err == nil {
		_, err = s.AtEdge(ctx, "join", token, "--timeout", "5m")
	}
	return err
}

func (s *site) stopEdge(context.Context) error { return s.Edge.Stop(steps.Patience) }

func (s *site) verify(ctx context.Context) error {
	edge, err1 := s.AtEdge(ctx, "storage", "verify")
	hub, err2 := s.AtHub(ctx, "storage", "verify")
	if err := errors.Join(err1, err2); err != nil {
		return fmt.Errorf("%w\n%s%s", err, edge, hub)
	}
	return nil
}

func (s *site) setPrice(price string) steps.Action {
	return withClient(s.HubAddr, func(ctx context.Context, js jetstream.JetStream) error {
		prices, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "PRICES"})
		if err == nil {
			_, err = prices.PutString(ctx, "tea", price)
		}
		return err
	})
}

func (s *site) hasPrice(price string) steps.Action {
	return withClient(s.EdgeAddr, func(ctx context.Context, js jetstream.JetStream) error {
		prices, err := js.KeyValue(ctx, "PRICES")
		if err != nil {
			return err
		}
		tea, err := prices.Get(ctx, "tea")
		if err == nil && string(tea.Value()) != price {
			err = fmt.Errorf("the edge has the price %s, want %s", tea.Value(), price)
		}
		return err
	})
}

// oven publishes a reading over MQTT.
func oven(reading string) steps.Action { return mosquitto("mosquitto_pub", "", "-m", reading) }

// panel reads the oven's readings in a persistent session.
func panel(want string, flags ...string) steps.Action {
	return mosquitto("mosquitto_sub", want, append(flags, "-c", "-i", "panel")...)
}

// mosquitto repeats a client that fails, because MQTT's port may open after that of NATS.
func mosquitto(program, want string, flags ...string) steps.Action {
	return func(ctx context.Context) error {
		var out string
		err := steps.Await(ctx, func(ctx context.Context) (err error) {
			out, err = rig.Output(ctx, program, append(flags, "-q", "2", "-L", "mqtt://"+mqttAddr+"/plant/oven")...)
			return err
		})
		return errors.Join(err, steps.Match(program, out, want))
	}
}

// servesPages reads the edge's counters. A 32-bit program panics at one that is not aligned.
func servesPages(ctx context.Context) error {
	for _, page := range []string{"/", "/metrics", "/varz", "/jsz", "/connz", "/healthz"} {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+httpAddr+page, nil)
		if err != nil {
			return err
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", page, response.Status)
		}
	}
	return nil
}
