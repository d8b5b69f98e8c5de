//go:build linux

package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// publisher sends one message without headers, on a connection of its own. It returns nil if the hub has acknowledged it.
type publisher func(ctx context.Context, h *hub, subject, text string) error

var publishers = []publisher{publishByNATS, publishByPaho, publishByMosquitto}

// answerTime is how long a publisher waits before it gives an attempt up.
const answerTime = 5 * time.Second

func topicOf(subject string) string { return strings.ReplaceAll(subject, ".", "/") }

func publishByNATS(_ context.Context, h *hub, subject, text string) error {
	nc, err := nats.Connect(h.node.URL(), nats.NoReconnect())
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := nc.JetStream()
	if err == nil {
		_, err = js.Publish(subject, []byte(text), nats.AckWait(answerTime), nats.RetryAttempts(0))
	}
	return err
}

func connectPaho(ctx context.Context, h *hub) (mqtt.Client, error) {
	client := mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tcp://" + h.mqtt).SetProtocolVersion(4).SetAutoReconnect(false))
	return client, finish(ctx, client.Connect())
}

func publishByPaho(ctx context.Context, h *hub, subject, text string) error {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	client, err := connectPaho(ctx, h)
	if err != nil {
		return err
	}
	defer client.Disconnect(0)
	return finish(ctx, client.Publish(topicOf(subject), 1, false, text))
}

func publishByMosquitto(ctx context.Context, h *hub, subject, text string) error {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	out, err := rig.Output(ctx, "mosquitto_pub", "-L", "mqtt://"+h.mqtt+"/"+topicOf(subject), "-V", "mqttv5", "-q", "1", "-d", "-m", text)
	if err == nil && !strings.Contains(out, "received PUBACK (Mid: 1, RC:0)") { // a refusal does not change its exit code
		return fmt.Errorf("mosquitto_pub has no acknowledgement:\n%s", out)
	}
	return err
}
