//go:build linux

package rig

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// Region is a cluster that has gateways to others. Its routes and gateways use TLS, and its nodes have the tag
// region:NAME.
type Region struct {
	*Cluster
	Shops []*Site // only their edges run
}

// NewRegions prepares a region for each name in sizes, with up to three nodes. It starts nothing.
func NewRegions(dir, program string, sizes map[string]int) (map[string]*Region, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	cert, key, _, err := Certificate(dir, "node")
	if err != nil {
		return nil, err
	}
	tls := fmt.Sprintf("tls { cert_file: %q, key_file: %q, ca_file: %[1]q }", cert, key)
	regions, addrs := map[string]*Region{}, map[*Node]string{}
	var gateways []string
	for name, size := range sizes {
		c, err := NewCluster(dir, program)
		if err != nil {
			return nil, err
		}
		c.Name, c.Nodes, c.More, regions[name] = name, c.Nodes[:size], tls, &Region{Cluster: c}
		var urls []string
		for _, n := range c.Nodes {
			port, err := FreePort()
			if err != nil {
				return nil, err
			}
			n.Name = name + "-" + n.Name
			n.Store, addrs[n], urls = filepath.Join(dir, n.Name), Addr(port), append(urls, `"nats://`+Addr(port)+`"`)
		}
		gateways = append(gateways, fmt.Sprintf("{ name: %s, urls: [%s] }", name, strings.Join(urls, ", ")))
	}
	for name, r := range regions {
		for _, n := range r.Nodes {
			n.More = fmt.Sprintf("server_tags: [\"region:%s\"]\ngateway { name: %[1]s, listen: %q, %s, gateways: [%s] }\n", name, addrs[n], tls, strings.Join(gateways, ", "))
		}
	}
	return regions, nil
}

// StartHubs starts all nodes with a port for edges, and with further configuration.
func (r *Region) StartHubs(more string) error {
	for _, n := range r.Nodes {
		port, err := FreeUDPPort()
		if err != nil {
			return err
		}
		n.More += fmt.Sprintf("edges { listen: %q }\n%s", Addr(port), more)
	}
	return r.Start(r.Nodes...)
}

// Close kills the nodes and the shops.
func (r *Region) Close() {
	r.Cluster.Close()
	for _, s := range r.Shops {
		s.Close()
	}
}

// Command runs a command of hub at the first node.
func (r *Region) Command(ctx context.Context, args ...string) (string, error) {
	return Output(ctx, r.Program, append(args, "-c", r.Config(r.Nodes[0]))...)
}

// OpenShop invites an edge with the flags of `hub invite`, and starts it.
func (r *Region) OpenShop(ctx context.Context, program, name string, flags ...string) (*Site, error) {
	return r.addShop(ctx, program, name, func(ctx context.Context) (string, error) {
		return r.Command(ctx, append([]string{"invite", name}, flags...)...)
	})
}

// JoinShop starts an edge in the directory dir, with the line that `hub edges replace` has printed.
func (r *Region) JoinShop(ctx context.Context, program, dir, line string) (*Site, error) {
	return r.addShop(ctx, program, dir, func(context.Context) (string, error) { return line, nil })
}

func (r *Region) addShop(ctx context.Context, program, dir string, invite func(context.Context) (string, error)) (*Site, error) {
	s := &Site{Dir: filepath.Join(r.Dir, dir), Programs: Programs{Edge: program}}
	if err := errors.Join(os.Mkdir(s.Dir, 0o755), s.Prepare()); err != nil {
		return nil, err
	}
	err := Retry(ctx, func(ctx context.Context) error {
		line, err := invite(ctx)
		if _, token, _ := strings.Cut(strings.TrimSpace(line), " join "); err == nil {
			_, err = Output(ctx, program, "join", token, "-sd", s.EdgeStore)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	r.Shops = append(r.Shops, s)
	return s, s.StartEdge()
}

// SetPrice puts a value into the bucket PRICES.
func (r *Region) SetPrice(ctx context.Context, price string) error {
	return r.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.Publish(ctx, "$KV.PRICES.tea", []byte(price))
		return err
	})
}

// AwaitPrice waits until the region's shops have the value of [Region.SetPrice].
func (r *Region) AwaitPrice(ctx context.Context, price string) (err error) {
	for _, s := range r.Shops {
		edge := Cluster{Nodes: []*Node{{Addr: s.EdgeAddr}}}
		err = errors.Join(err, edge.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
			kv, err := js.KeyValue(ctx, "PRICES")
			if err != nil {
				return err
			}
			e, err := kv.Get(ctx, "tea")
			if err == nil && string(e.Value()) != price {
				err = fmt.Errorf("the shop in %s has the price %s, not %s", s.Dir, e.Value(), price)
			}
			return err
		}))
	}
	return err
}

// RequestMove asks once that a stream move to this region, as `nats stream edit --cluster` does.
func (r *Region) RequestMove(ctx context.Context, js jetstream.JetStream, stream string) error {
	s, err := js.Stream(ctx, stream)
	if err != nil {
		return err
	}
	cfg := s.CachedInfo().Config
	cfg.Placement = &jetstream.Placement{Cluster: r.Name}
	_, err = js.UpdateStream(ctx, cfg)
	return err
}

// Take moves a stream to this region, and waits until only this region has it. Only ctx bounds the copying.
func (r *Region) Take(ctx context.Context, stream string) error {
	err := r.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error { return r.RequestMove(ctx, js, stream) })
	for arrived := false; err == nil && !arrived; {
		err = cmp.Or(Pause(ctx, 200*time.Millisecond), r.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) (err error) {
			arrived, err = r.has(ctx, js, stream)
			return err
		}))
	}
	if err != nil {
		return fmt.Errorf("move %s to %s: %w", stream, r.Name, err)
	}
	return nil
}

func (r *Region) has(ctx context.Context, js jetstream.JetStream, stream string) (bool, error) {
	m, err := js.Conn().RequestWithContext(ctx, "$JS.API.STREAM.INFO."+stream, nil)
	if err != nil {
		return false, err
	}
	var info struct {
		Cluster struct {
			Leader   string
			Replicas []any
			Desired  any
		}
	}
	if err := json.Unmarshal(m.Data, &info); err != nil {
		return false, err
	}
	c := info.Cluster
	if c.Desired == nil && (!strings.HasPrefix(c.Leader, r.Name) || len(c.Replicas) >= len(r.Nodes)) {
		return false, fmt.Errorf("the stream neither moves nor has arrived: %s", m.Data)
	}
	return c.Desired == nil, nil
}
