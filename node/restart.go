package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"petiole/internal/config"
)

// NextConfig returns the configuration that a restart would read now. It applies nothing.
func (n *Node) NextConfig() (*config.Config, error) {
	load := n.load.Load()
	if load == nil {
		return nil, ErrNoFile
	}
	if info, err := os.Stat(n.Config().Path); err == nil && info.Mode()&fs.ModeNamedPipe != 0 {
		return nil, errors.New("a pipe can be read only once; use a file")
	}
	next, err := loadInTime(*load)
	if err == nil {
		settleHosts(next)
	}
	return next, err
}

// DisconnectClients closes the ports and connections of clients and leaf nodes for good. The link stays.
func (n *Node) DisconnectClients(ctx context.Context) {
	n.leafs.Close()
	_ = n.Broker.LameDuck(ctx, time.Nanosecond, 0) // it fails only if the node stops anyway
}
