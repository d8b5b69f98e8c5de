package monitor

import (
	"time"

	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
)

// gatewayVarz describes this node's gateway listener.
type gatewayVarz struct {
	Name string `json:"name,omitempty"`
	Host string `json:"host,omitempty"`
	Port int    `json:"port,omitempty"`
}

func gatewayListener(g *admin.Gateways) gatewayVarz {
	if g == nil {
		return gatewayVarz{}
	}
	host, port := hostPort(g.Addr)
	return gatewayVarz{g.Name, host, port}
}

type gatewayz struct {
	ID  string    `json:"server_id"`
	Now time.Time `json:"now"`
	gatewayVarz
	Out map[string]remoteGateway   `json:"outbound_gateways"`
	In  map[string][]remoteGateway `json:"inbound_gateways"`
}

type remoteGateway struct {
	Configured bool `json:"configured"`
	Connection struct {
		Name string `json:"name"`
		connection
	} `json:"connection"`
}

func remoteGatewayOf(c *admin.GatewayConn) (doc remoteGateway) {
	host, port := hostPort(c.Addr)
	doc.Configured, doc.Connection.Name = c.Configured, c.Node
	doc.Connection.connection = connection{
		IP: host, Port: port, Start: c.Since.UTC(), RTT: c.RTT.String(), Uptime: broker.FormatUptime(time.Since(c.Since)),
		InMsgs: c.InMsgs, OutMsgs: c.OutMsgs, InBytes: c.InBytes, OutBytes: c.OutBytes, Subs: c.Subscriptions,
	}
	return doc
}

// gatewayz describes the connections to all other clusters, or to the one named.
func (d *Documents) gatewayz(text []byte) (any, error) {
	opts, err := options[struct {
		Name string `json:"name"`
	}](text)
	if err != nil {
		return nil, err
	}
	g := d.o.Cluster.Gateways()
	doc := &gatewayz{d.o.Broker.ID(), time.Now().UTC(), gatewayListener(g), map[string]remoteGateway{}, map[string][]remoteGateway{}}
	if g == nil {
		return doc, nil
	}
	for _, c := range g.Outbound {
		if opts.Name == "" || opts.Name == c.Cluster {
			doc.Out[c.Cluster] = remoteGatewayOf(&c)
		}
	}
	for _, c := range g.Inbound {
		if opts.Name == "" || opts.Name == c.Cluster {
			doc.In[c.Cluster] = append(doc.In[c.Cluster], remoteGatewayOf(&c))
		}
	}
	return doc, nil
}

// gatewayStats is the part of STATSZ about one other cluster.
type gatewayStats struct {
	ID       int              `json:"gwid"`
	Name     string           `json:"name"`
	Sent     broker.DataStats `json:"sent"`
	Received broker.DataStats `json:"received"`
	Inbound  int              `json:"inbound_connections"`
}

func (s *statsz) addGateways(g *admin.Gateways) {
	if g == nil {
		return
	}
	for i, out := range g.Outbound {
		stats := gatewayStats{ID: i + 1, Name: out.Cluster, Sent: broker.DataStats{Msgs: out.OutMsgs, Bytes: out.OutBytes}}
		for _, in := range g.Inbound {
			if in.Cluster == out.Cluster {
				stats.Inbound++
				stats.Received.Msgs += in.InMsgs
				stats.Received.Bytes += in.InBytes
			}
		}
		s.Gateways = append(s.Gateways, stats)
		s.Servers += max(out.Nodes, 1) // count the other cluster's nodes too, because tools expect one response from each server counted here
	}
}
