package plan

import (
	"slices"
	"strings"
	"time"

	"petiole/internal/fleet/logins"
)

// PermissionsOf returns what a user may do if the fleet file does not say: publish what the plan sends to the hub,
// receive what it brings from there, answer requests, and learn the link's state. The plan may have placeholders.
func (p *Plan) PermissionsOf(user string) *logins.Permissions {
	publish, subscribe := append(p.Sends(), "$SYS.REQ.HUB.STATE"), []string{"_INBOX.>", "connection.*.state"}
	plain := p.WithoutOrders()
	for _, x := range plain.Exports {
		if bucket, ok := strings.CutPrefix(x.Stream, BucketPrefix); ok {
			publish = append(append(publish, readingAPI(x.Stream)...), "$KV."+bucket+".>")
		}
	}
	for _, l := range p.Live {
		if !l.IsUp() {
			subscribe = append(subscribe, l.Subject())
		}
	}
	for _, i := range plain.Imports {
		publish = append(publish, readingAPI(i.Name())...)
		if i.Deliver && i.Filter != "" {
			subscribe = append(subscribe, i.Local(i.Subject()))
		}
	}
	for _, i := range p.OrderImports() {
		if o := i.Orders; o.To != "" && (o.User == "" || o.User == user) && !strings.ContainsAny(user, ".*> ") {
			subscribe = append(subscribe, strings.NewReplacer(ByUser, user, ByClient, "*").Replace(o.To))
		}
	}
	may := &logins.Permissions{Responses: &logins.Responses{Max: 1, Expires: 2 * time.Minute}}
	may.Publish.Allow = slices.Compact(slices.Sorted(slices.Values(publish)))
	may.Subscribe.Allow = slices.Compact(slices.Sorted(slices.Values(subscribe)))
	return may
}

// HasPermissionsOf reports whether a user has just the permissions that the plan gives it.
func (p *Plan) HasPermissionsOf(u *logins.User) bool {
	return u.Permissions.Same(p.PermissionsOf(u.Name))
}

// Sends returns the subjects that the plan's exports and live entries name for the way to the hub.
func (p *Plan) Sends() (subjects []string) {
	for _, x := range p.Exports {
		subjects = append(subjects, x.Subjects...)
	}
	for _, l := range p.Live {
		if l.IsUp() {
			subjects = append(subjects, l.Up)
		}
	}
	return subjects
}

// readingAPI returns the subjects of the requests by which clients read a stream, and no other.
func readingAPI(stream string) (subjects []string) {
	for _, s := range []string{
		"$JS.API.INFO", "$JS.API.STREAM.NAMES", "$JS.API.STREAM.INFO.%", "$JS.API.STREAM.MSG.GET.%", "$JS.API.DIRECT.GET.%", "$JS.API.DIRECT.GET.%.>",
		"$JS.API.CONSUMER.*.%", "$JS.API.CONSUMER.*.%.>", "$JS.API.CONSUMER.DURABLE.CREATE.%.>", "$JS.API.CONSUMER.MSG.NEXT.%.>", "$JS.ACK.%.>", "$JS.FC.%.>",
	} {
		subjects = append(subjects, strings.Replace(s, "%", stream, 1))
	}
	return subjects
}
