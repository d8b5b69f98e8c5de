package config

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/accounts"
)

// Delivery takes the messages of a hub's stream to the hub's subscribers.
type Delivery struct {
	Account  string // empty: the global account
	Stream   string
	Subjects []string // sorted
	QoS      int      // 1 raises the QoS also of what a site has from head office
}

// Deliveries has at most one entry for each stream.
type Deliveries []Delivery

// Overlaps reports whether the hub delivers a subject of pattern from that stream, or from any if stream is empty.
func (list Deliveries) Overlaps(account, stream, pattern string) bool {
	return slices.ContainsFunc(list, func(x Delivery) bool {
		return cmp.Or(x.Account, accounts.Global) == cmp.Or(account, accounts.Global) && cmp.Or(stream, x.Stream) == x.Stream &&
			subject.AnyOverlap(x.Subjects, []string{pattern})
	})
}

const acceptsDelivery = `{ stream: NAME, subjects: "*.data.>" }`

// deliver decodes the hub's list of deliveries.
func (c *Config) deliver(d *decoder, v value, _ string) {
	d.list(v, func(item value) {
		var x Delivery
		switch ok := d.cleanBlock(item, []key{
			{names: []string{"stream"}, accepts: acceptsStream, set: nonEmpty(&x.Stream)},
			{names: []string{"subjects", "subject"}, accepts: acceptsSubjects, set: exportSubjectsKey(&x.Subjects)},
			{names: []string{"qos"}, accepts: "0 or 1", mayBeVariable: true, set: intKey(&x.QoS, 0, 1)},
			{names: []string{"account"}, accepts: "the name of one of `accounts`", set: accountKey(&x.Account)},
		}); {
		case !ok:
		case x.Stream == "":
			d.fail(item, "stream is missing", acceptsDelivery, "")
		case !ValidStreamName(x.Stream) || strings.HasPrefix(x.Stream, "$MQTT_"):
			d.fail(item, show(x.Stream)+" cannot be a delivered stream", acceptsStream, "")
		case len(x.Subjects) == 0:
			d.fail(item, "subjects is missing", acceptsDelivery, "name the subjects whose subscribers the stream's edges may reach")
		case c.Deliver.Overlaps(x.Account, x.Stream, ">"):
			d.fail(item, "stream "+show(x.Stream)+" is delivered twice", "", "list all its subjects in one entry")
		default:
			slices.Sort(x.Subjects)
			c.Deliver = append(c.Deliver, x)
		}
	})
}
