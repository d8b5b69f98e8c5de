package config

import "petiole/internal/fleet/plan"

// PublishLimits are the bytes per second that clients may publish. 0 is no limit.
type PublishLimits struct {
	Default int64
	Users   map[string]int64 // by name or public key
}

const acceptsPublishRate = `a rate such as "20KB/s", or none`

func (l *PublishLimits) decode(d *decoder, v value, _ string) {
	d.block(v, []key{
		{names: []string{"default"}, accepts: acceptsPublishRate, set: parsedKey(&l.Default, parsePublishRate)},
		{names: []string{"users"}, accepts: `a block such as { till3: "2KB/s", kepware: none }`, set: l.users},
	})
}

func (l *PublishLimits) users(d *decoder, v value, accepts string) {
	users, ok := v.raw.(map[string]any)
	if !ok {
		d.wrong(v, accepts)
		return
	}
	l.Users = map[string]int64{}
	for name, raw := range users {
		var rate int64
		parsedKey(&rate, parsePublishRate)(d, child(v, name, raw), acceptsPublishRate)
		l.Users[name] = rate
	}
}

func parsePublishRate(text string) (bytesPerSecond int64, _ error) {
	bits, err := plan.ParseAnyRate(text)
	return (int64(bits) + 7) / 8, err
}
