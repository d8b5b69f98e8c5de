package tail

import (
	"cmp"
	"context"

	"petiole/hub/fleet/commands"
	"petiole/hub/host"
	"petiole/internal/nats/access/accounts"
)

// Feature serves `hub tail`.
type Feature struct {
	host.Idle
	Host *host.Host
}

// Commands implements [host.Feature].
func (f Feature) Commands() commands.Table {
	return commands.Table{Command: {Run: commands.Typed(f.read)}}
}

func (f Feature) read(ctx context.Context, q Request) (Page, error) {
	name := cmp.Or(q.Account, accounts.Global)
	f.Host.FindAccount(name)
	account, _ := f.Host.Broker.Lookup(name)
	if account == nil {
		return Page{}, commands.Usage("there is no account %q: name the stream's account with --account", name)
	}
	return Read(ctx, account, q)
}
