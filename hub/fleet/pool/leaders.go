package pool

import (
	"context"
	"errors"
	"net"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
)

// leaders implements [ingest.Cluster] and [imports.Cluster].
type leaders struct {
	Options
	service string // the mesh's service that Dial connects to
}

func (l leaders) Name() string { return l.Mesh.Name() }

func (l leaders) Nodes() int { return len(l.Cluster.State().Nodes) }

func (l leaders) Leader(account, stream string) string {
	node, _ := l.Cluster.Leader(account, stream)
	return node
}

func (l leaders) Locate(ctx context.Context, account, stream string) (string, error) {
	return l.Cluster.AwaitLeader(ctx, account, stream)
}

func (l leaders) Elsewhere(ctx context.Context, account, stream string) (string, error) {
	return l.Regions.AwaitHome(ctx, account, stream)
}

func (l leaders) Unheard() string { return l.Regions.Unheard() }

func (l leaders) Create(ctx context.Context, account string, cfg api.StreamConfig) (bool, error) {
	normal, refused := requests.NormalizeClustered(&cfg)
	if refused != nil {
		return false, refused
	}
	created, err := l.Cluster.CreateStream(ctx, account, normal)
	if errors.Is(err, api.ErrStreamNameExist) {
		return false, nil
	}
	return created, err
}

func (l leaders) Isolated() bool { return l.Cluster.MetaLeader() == "" }

func (l leaders) Dial(ctx context.Context, node string) (net.Conn, error) {
	return l.Mesh.Dial(ctx, node, l.service)
}
