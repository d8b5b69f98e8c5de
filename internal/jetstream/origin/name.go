package origin

import (
	"context"
	"errors"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

const sourcePrefix, mirrorPrefix = "JS_SRC_", "JS_MIRROR_"

func prefixOf(mirror bool) string {
	if mirror {
		return mirrorPrefix
	}
	return sourcePrefix
}

// ConsumerName returns the name of the consumer to create on the origin stream. It derives from the
// UID of the copying stream, because many edges may have streams of the same name.
func (r *Request) ConsumerName() string {
	if r.Former.Fate == command.Reuse {
		return r.Former.Name
	}
	return prefixOf(r.Mirror) + api.ShortHash(string(r.FirstUID[:])+r.Source.Key())
}

// NATSConsumerName returns the name that nats-server gives the consumer through which the stream cfg
// reads src. account and domain are those of that stream.
func NATSConsumerName(cfg *api.StreamConfig, src *api.StreamSource, account, domain string) string {
	id := api.ShortHash(strings.TrimSuffix(cfg.Name+" "+account+" "+domain, " "))
	if cfg.Mirror != nil {
		return mirrorPrefix + id
	}
	namesakes := 0
	for _, other := range cfg.Sources {
		if other.Name == src.Name {
			namesakes++
		}
	}
	if namesakes > 1 {
		name, filters, destinations := src.Identity()
		id += " " + name + " " + filters + " " + destinations
	}
	return sourcePrefix + api.ShortHash(id)
}

// IsConsumerName reports whether a name has the form of those that mirrors and sources choose.
func IsConsumerName(name string) bool {
	return len(name) <= api.MaxNameLen && (strings.HasPrefix(name, sourcePrefix) || strings.HasPrefix(name, mirrorPrefix))
}

// retireFormer deletes the durable consumer of the stream that the copying one was restored from.
// Otherwise the origin would keep messages for it for ever. own is the new consumer, which must exist
// first, so that the origin drops nothing in between. A former consumer that has a subscriber, or
// whose stream may still exist, is only reported. After a failure the next connection tries again.
func (c *client) retireFormer(ctx context.Context, own *consumerInfo) {
	former := c.req.Former
	if former.Name == "" || former.Fate == command.Reuse || own.Config.Durable == "" || c.retired {
		return
	}
	var res api.ConsumerInfoResponse
	_, err := c.request(ctx, minGrace, "CONSUMER.INFO."+c.req.Source.Name+"."+former.Name, nil, nil, &res)
	switch {
	case errors.Is(err, api.ErrConsumerNotFound), err == nil && (res.ConsumerInfo == nil || res.Config == nil || !res.Config.Sourcing):
		c.retired = true
	case err == nil && former.Fate == command.Retire && !res.PushBound && c.deleteConsumer(ctx, former.Name):
		c.retired = true
	case ctx.Err() == nil && !errors.Is(err, errRerouted): // permissions may hide the consumer, or forbid its deletion
		c.retired = former.Fate == command.Keep
		c.req.ReportFormer(err == nil && res.PushBound)
	}
}
