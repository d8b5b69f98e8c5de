package mqtt_test

import (
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/mqtttest"
)

func TestStreamDoesNotAnswerOnResponseTopic(t *testing.T) {
	inWorld(t, func(w *world) {
		acc := w.node.broker.Account()
		s, err := w.node.engine.EnsureStreamOf(acc.Name(), api.StreamConfig{Name: "S", Subjects: []string{"ask"}, Storage: api.FileStorage})
		w.node.check(err)
		c := w.subscriber("#", 0)
		request := mqtttest.Message{Topic: "ask", Properties: mqtttest.Text(packet.ResponseTopic, "re/ü 1")}
		c.Publish(request)
		w.receives(c, request)

		// A message from another server has only its header and its reply subject.
		c = w.subscriber("re/#", 0)
		header := wire.AppendHeader(nil, "Nmqtt-Response", "re/%C3%BC 1")
		acc.Publish("ask", "re.ü/201", header, nil)
		w.receives(c)

		acc.Publish("ask", "re.inbox", header, nil) // a NATS client has copied the headers
		w.equal("the topic of its acknowledgement", c.Receive().Topic, "re/inbox")
		w.equal("the number of stored messages", s.State().Msgs, uint64(3))
	})
}
