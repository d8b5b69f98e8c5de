package site

import (
	"context"
	"encoding/json"
	"strings"

	"petiole/hub/host"
	"petiole/node/ops/admin"
	"petiole/node/ops/why"
	"petiole/node/uplink"
)

// WithHeadOffice adds the ways to and from head office to a site's paths. The first path begins at the site.
func WithHeadOffice(ctx context.Context, h *host.Host, request []byte, paths []admin.Path) []admin.Path {
	above, err := pathsAbove(ctx, h, request)
	if err != nil {
		above = []admin.Path{{Steps: []admin.Step{{To: why.HeadOffice, Detail: err.Error()}}}}
	}
	paths[0].Steps = append(paths[0].Steps, above[0].Steps...)
	paths = append(paths, above[1:]...)
	for _, p := range paths { // the broker's dry run names the uplink as at an edge
		for i := range p.Steps {
			s := &p.Steps[i]
			if s.To == "edge hub" {
				s.To = why.HeadOffice
			}
			s.Detail = strings.TrimSuffix(s.Detail, why.AndExports) // the export has a step of its own
		}
	}
	return paths
}

// pathsAbove asks the node that holds the link.
func pathsAbove(ctx context.Context, h *host.Host, request []byte) (paths []admin.Path, _ error) {
	answer, err := h.Command(ctx, uplink.SiteWhyCommand, request)
	if err != nil {
		return nil, err
	}
	doc, err := json.Marshal(answer) // another node's answer is JSON already
	if err == nil {
		err = json.Unmarshal(doc, &paths)
	}
	return paths, err
}
