package periods

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"petiole/hub/host"
	"petiole/internal/fleet/completeness"
)

// Each cluster keeps the completeness logs of its own edges. Sinks and `hub reconcile` need those of all clusters.

const (
	statementsService = "fleet.books"
	// ReadTimeout limits a reading of the completeness logs.
	ReadTimeout = 4 * time.Second
)

// clusterQuery and clusterStatements are one cluster's part of a [completeness.Query] and its [completeness.Answer].
type clusterQuery struct {
	completeness.Query
	Known string `json:"known,omitempty"` // a version
}

type clusterStatements struct {
	Statements []completeness.Statement `json:"statements,omitempty"`
	Omissions  []completeness.Omission  `json:"omissions,omitempty"` // the version does not cover them
	Version    string                   `json:"version,omitempty"`
	Silent     string                   `json:"silent,omitempty"`
}

// Reader reads the completeness logs of all clusters.
type Reader struct {
	host     *host.Host
	clusters *host.Call[clusterQuery, clusterStatements]
	suspects *host.Call[any, []completeness.Omission]
}

// NewReader returns the reader of a hub.
func NewReader(h *host.Host) *Reader {
	r := &Reader{host: h}
	r.clusters = host.ClusterCall(h, statementsService, host.Infallible(r.answer))
	r.suspects = host.NodeCall(h, omissionsService, r.listSuspects)
	return r
}

// Ask asks all clusters.
func (r *Reader) Ask(ctx context.Context, q completeness.Query) completeness.Answer {
	ctx, cancel := context.WithTimeout(ctx, ReadTimeout)
	defer cancel()
	replies := r.clusters.AtAllWith(ctx, func(cluster string) clusterQuery { return clusterQuery{q, q.Unless[cluster]} })

	a := completeness.Answer{Statements: map[string][]completeness.Statement{}, Versions: map[string]string{}, Silent: map[string]string{}}
	for _, reply := range replies {
		cluster, part := reply.From, partOf(reply)
		a.Omissions = append(a.Omissions, part.Omissions...)
		if part.Silent != "" {
			a.Silent[cluster] = part.Silent
			continue
		}
		a.Versions[cluster] = part.Version
		if part.Version != q.Unless[cluster] {
			a.Statements[cluster] = part.Statements
		}
	}
	return a
}

func partOf(reply host.Reply[clusterStatements]) clusterStatements {
	switch {
	case errors.Is(reply.Err, host.ErrNotSent):
		return clusterStatements{Silent: "it is not connected: see `hub status`"}
	case reply.Err != nil:
		return clusterStatements{Silent: "it does not answer: try again, or see `hub status` there"}
	}
	return reply.Answer
}

func (r *Reader) answer(ctx context.Context, q clusterQuery) clusterStatements {
	list, omissions, err := r.ReadOwn(ctx, q.Query)
	if err != nil {
		return clusterStatements{Silent: err.Error()}
	}
	hash := sha256.New()
	if err := json.NewEncoder(hash).Encode(list); err != nil {
		return clusterStatements{Silent: err.Error()}
	}
	b := clusterStatements{Omissions: omissions, Version: fmt.Sprintf("%.12x", hash.Sum(nil))}
	if b.Version != q.Known {
		b.Statements = list
	}
	return b
}

// ReadOwn returns all that decides whether time is complete in this cluster. Every reader begins here.
func (r *Reader) ReadOwn(ctx context.Context, q completeness.Query) ([]completeness.Statement, []completeness.Omission, error) {
	omissions, err := r.omissions(ctx) // first, because the change that ends one may begin a completeness log
	if err != nil {
		return nil, nil, err
	}
	list, err := r.host.Statements(ctx, q)
	return list, omissions, err
}
