package planning

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/node"
)

// maxBadNames is the maximum number of invalid names that one error lists.
const maxBadNames = 20

// inviteListed invites all edges that are listed in i.Names. If one cannot be invited, it invites
// none.
func (p *Planner) inviteListed(ctx context.Context, i *InviteRequest) ([]registry.Invited, error) {
	if len(i.Names) > MaxInvited {
		return nil, commands.Usage("--names: the list has %d names, and the hub invites %d at a time: split it", len(i.Names), MaxInvited)
	}
	// Validate the command-line flags first, with a sample name. Otherwise a mistake in a flag
	// would be reported as a mistake in a line of the --names file.
	const sampleName = "edge1"
	sample, err := p.request(i, sampleName)
	if err == nil && !sample.Empty() {
		err = p.check(sampleName, &sample.Rights)
	}
	if err != nil && !i.Empty() { // without entries, each name has its own group
		return nil, err
	}
	var (
		requests []registry.Request
		bad      []error
		lines    = map[string]int{}
	)
	for _, n := range i.Names {
		r, err := p.request(i, n.Name)
		err = cmp.Or(p.Registry.CheckNew(n.Name), err)
		switch first, twice := lines[n.Name]; {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case n.Name == "":
			err = errors.New("the row has no name: fill it in, or remove the row")
		case twice:
			err = fmt.Errorf("%q is on line %d too: give each edge its own name", n.Name, first)
		case err == nil:
			lines[n.Name], err = n.Line, p.check(n.Name, &r.Rights)
		}
		if err != nil {
			bad = append(bad, fmt.Errorf("--names, line %d: %w", n.Line, err))
		}
		requests = append(requests, r)
	}
	if n := len(bad); n > 0 {
		bad = append(bad[:min(n, maxBadNames)], fmt.Errorf("no edge is invited; lines to correct: %d", n))
		return nil, node.Exit(node.ExitData, errors.Join(bad...))
	}
	return p.Registry.Invite(requests...)
}
