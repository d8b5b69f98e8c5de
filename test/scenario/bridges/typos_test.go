package bridges

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
)

func TestWhichPatternsSeemMistyped(t *testing.T) {
	const all, leeds = `"*.data.>"`, `"leeds/data/#", `
	for name, c := range map[string]struct {
		subjects, out   string
		prefix, subj    string // of the second shop
		deliver, bridge string // the advice
	}{
		"a shop":            {all, leeds + `"yrok/data/#"`, "york", "data.sale", "", `write "york/data/#"`},
		"a topic":           {all, `"+/data/sale", "+/data/refnud"`, "york", "data.refund", "", `write "+/data/refund"`},
		"a shop's number":   {all, leeds + `"shop71/data/#"`, "shop17", "data.sale", "", `write "shop17/data/#"`},
		"in deliver":        {`"leeds.data.>", "yrok.data.>"`, `"+/data/#"`, "york", "data.sale", `write "york.data.>"`, ""},
		"a last wildcard":   {all, `"+/data/sale", "+/data/till/+"`, "york", "data.till.1.open", "", `write "+/data/till/#"`},
		"no last wildcard":  {`"leeds.data.>", "york.data"`, `"+/data/#"`, "york", "data.sale", `write "york.data.>"`, ""},
		"a proven wildcard": {all, `"+/data/+"`, "york", "data.till.open", "", ""},
		"a silent machine":  {all, `"+/data/sale", "+/data/till1"`, "york", "data.till2", "", ""},
		"a rare topic":      {all, `"+/data/sale", "+/data/refund"`, "york", "data.opened", "", ""},
		"a shop left out":   {all, leeds + `"hull/data/#"`, "york", "data.sale", "", ""},
		"a similar shop":    {all, leeds + `"news/#"`, "leads", "data.sale", "", ""},
		"another selection": {all, leeds + `"yrok/log/#"`, "york", "log.line", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			settings := selecting(c.subjects, c.out)
			run(t, 1, settings, func(w *world) {
				w.addSeller("leeds", w.hub, "leeds")("data.sale", "1")
				w.reload(settings, w.hub) // only the stream remembers what has matched
				w.addSeller("second", w.hub, c.prefix)(c.subj, "2")
				w.wantText(health.DeliveryLost, c.deliver)
				w.wantText(health.BridgeDropped, c.bridge)
			})
		})
	}
}

// The test follows the alarm's remedy.
func TestSkippedSalesAreSentThroughACopy(t *testing.T) {
	const copied = `deliver: [{ stream: SALES, subjects: "*.data.>" }, { stream: AGAIN, subjects: "*.data.>" }]`
	bridge := ours(login + `as: onward, out: ["leeds/data/#", "york/data/#"]`)
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			run(t, nodes, feeding(`"*.data.>"`, `"leeds/data/#", "yrok/data/#"`), func(w *world) {
				w.subscribe(w.cloud, "#")
				leeds, york := w.addSeller("leeds", w.hub, "leeds"), w.addSeller("york", w.hub, "york")
				leeds("data.sale", "1")
				york("data.sale", "2")
				york("data.sale", "3")
				w.expect(w.cloud, "1")
				w.wantText(health.BridgeDropped, "add a new stream to `deliver`")

				w.reload(bridge+copied, w.hubs...)
				time.Sleep(10 * time.Second)
				w.addStream(w.hub, &nats.StreamConfig{Name: "AGAIN", Sources: []*nats.StreamSource{{Name: "SALES", FilterSubject: "york.>"}}})
				time.Sleep(time.Minute)
				w.expect(w.cloud, "2", "3")

				js, err := w.Connect(w.hub).JetStream()
				w.Must("use JetStream", err)
				w.Must("delete the copy", js.DeleteStream("AGAIN"))
				w.reload(bridge+deliverSales, w.hubs...)
				for _, m := range w.hubs {
					_ = m.Ack(health.BridgeDropped) // only the stream's leader has the alarm
				}
				york("data.sale", "4")
				w.expect(w.cloud, "4")
				w.well(w.hubs...)
			})
		})
	}
}
