package mqttclients

import (
	"fmt"
	"os"
	"strings"

	"petiole/internal/mqtt/mqtttest"
	"petiole/internal/mqtt/packet"
)

// This file has the scenarios about logins and rights; see scenarios.

func (s *server) try(connect mqtttest.Connect) string {
	if dialPort(s.t, s.port, packet.V5).Connect(connect).Reason.Failed() {
		return "refused"
	}
	return "admitted"
}

// systemTopics lists the topics below $SYS that a user with all rights may write.
func systemTopics(s *server) string {
	var taken []string
	for _, topic := range []string{"$SYS/broker/connection/a/state", "$SYS/broker/connection/a", "$SYS/broker/version", "$SYS/other"} {
		if !s.ops.Publish(mqtttest.Message{Topic: topic, QoS: 1}).Failed() {
			taken = append(taken, topic)
		}
	}
	return strings.Join(taken, " ")
}

// wildClientIDs lists what each client ID may write under a pattern.
func wildClientIDs(s *server) string {
	s.permit("pattern write cmd/%c/#")
	var results []string
	for _, id := range []string{"c", "+", "#", "c/x"} {
		c := s.connect(id, "dev", false)
		var taken []string
		for _, topic := range []string{"cmd/c", "cmd/c/x", "cmd/d"} {
			if !c.Publish(mqtttest.Message{Topic: topic, QoS: 1}).Failed() {
				taken = append(taken, topic)
			}
		}
		results = append(results, fmt.Sprint(id, " ", taken))
	}
	return strings.Join(results, ", ")
}

func forbiddenWill(s *server) string {
	return s.try(mqtttest.Connect{ClientID: "c", Username: "dev", Password: "secret", Will: &mqtttest.Message{Topic: "state"}})
}

func namelessPassword(s *server) string {
	return s.try(mqtttest.Connect{ClientID: "c", Password: "secret"})
}

// passwordLines returns the lines of ops and dev in the password file.
func (s *server) passwordLines() (ops, dev string) {
	text, err := os.ReadFile(s.passwords)
	check(s.t, err)
	ops, dev, _ = strings.Cut(string(text), "\n")
	return ops + "\n", dev
}

func hashAsPassword(s *server) string {
	_, dev := s.passwordLines()
	return s.try(mqtttest.Connect{ClientID: "c", Username: "dev", Password: strings.TrimSpace(strings.TrimPrefix(dev, "dev:"))})
}

// removedUser shows what a session queues while the password file lacks its user.
func removedUser(s *server) string {
	s.subscribe("c", "dev", true, "cmd").Disconnect()
	s.publish("cmd", "before")
	ops, dev := s.passwordLines()
	check(s.t, os.WriteFile(s.passwords, []byte(ops), 0o600))
	s.reloads++
	check(s.t, s.reload())
	await(s.t, "the reload", func() bool {
		return s.try(mqtttest.Connect{ClientID: "probe", Username: "dev", Password: "secret"}) == "refused"
	})
	s.publish("cmd", "during")
	check(s.t, os.WriteFile(s.passwords, []byte(ops+dev), 0o600))
	s.reloads++
	check(s.t, s.reload())
	await(s.t, "the reload", func() bool {
		return s.try(mqtttest.Connect{ClientID: "probe", Username: "dev", Password: "secret"}) == "admitted"
	})
	s.publish("cmd", "after")
	return strings.Join(s.wake("c", "dev"), " ")
}
