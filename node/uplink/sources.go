package uplink

import (
	"encoding/json"
	"errors"

	"petiole/internal/fleet/sources"
	"petiole/node"
	"petiole/node/ops/admin"
)

// sourcesCommand runs [admin.SourcesCommand] and [admin.ForgetSourcesCommand].
func (u *Uplink) sourcesCommand(name string, request []byte) (any, error) {
	var q sources.Request
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, node.Exit(node.ExitUsage, err)
	}
	switch l := u.link.Load(); {
	case l == nil:
		return nil, node.Exit(node.ExitUnavailable, errors.New("no export runs, so the edge knows no sources: join a hub, or see `edge status`"))
	case name == admin.ForgetSourcesCommand:
		return l.Watches().Forget(q.Forget)
	default:
		return l.Watches().List(), nil
	}
}
