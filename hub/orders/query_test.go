package orders

import (
	"testing"

	"petiole/internal/fleet/order"
)

func TestQuery(t *testing.T) {
	const subj = "orders.gw.cmd.press.job"
	receipt := order.Receipt{Number: 17, Outcome: order.OutcomeReceived, Text: `{"job":"WO-4711 <ü>"}`}
	for text, want := range map[string]bool{
		"17": true, "4711": true, "471": false, "1": false,
		"WO-47": true, `"job":"WO`: true, "<ü>": true, "WO-5": false,
		"press": true, "gw.cmd": true, "orders.*.cmd.>": true, "orders.*.job": false,
		"orders/gw/#": true, "orders/+/cmd/press/job": true, "cmd/press": true, "orders/gw1/#": false,
		"received": false,
	} {
		q := newQuery(text)
		if got := q.matches(receipt.Number, subj, receipt.Text); got != want {
			t.Errorf("%s: %v", text, got)
		}
		if want && !q.mayMatchReceipt(new(receipt.Message(subj))) {
			t.Errorf("%s: the search would skip the receipt", text)
		}
	}
}
