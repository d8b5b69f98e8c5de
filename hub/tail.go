package hub

import (
	"cmp"
	"context"
	"maps"

	"petiole/hub/fleet/commands"
	"petiole/hub/tail"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/node/ops/admin"
)

// withTail adds `hub tail` to [node.Hooks.Commands]. So it also runs on a node that accepts no edges.
func withTail(n *node.Node, others map[string]admin.Command) map[string]admin.Command {
	read := func(ctx context.Context, q tail.Request) (tail.Page, error) {
		name := cmp.Or(q.Account, accounts.Global)
		n.FindAccount(name)
		account, _ := n.Broker.Lookup(name)
		if account == nil {
			return tail.Page{}, commands.Usage("there is no account %q: name the stream's account with --account", name)
		}
		return tail.Read(ctx, account, q)
	}
	all := map[string]admin.Command{tail.Command: commands.Typed(read)}
	maps.Copy(all, others)
	return all
}
