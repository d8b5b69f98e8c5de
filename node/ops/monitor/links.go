package monitor

import (
	"net"
	"strconv"
	"time"

	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
)

// route is a connection to another node of the cluster.
type route struct {
	RID      int    `json:"rid"`
	RemoteID string `json:"remote_id"`
	Name     string `json:"remote_name"`
	Dialled  bool   `json:"did_solicit"`
	connection
}

// connection holds the JSON fields that the descriptions of routes and of gateways have in common.
type connection struct {
	IP       string    `json:"ip"`
	Port     int       `json:"port"`
	Start    time.Time `json:"start"`
	RTT      string    `json:"rtt,omitempty"`
	Uptime   string    `json:"uptime"`
	InMsgs   uint64    `json:"in_msgs"`
	OutMsgs  uint64    `json:"out_msgs"`
	InBytes  uint64    `json:"in_bytes"`
	OutBytes uint64    `json:"out_bytes"`
	Subs     int64     `json:"subscriptions"`
}

// hostPort splits an address that a listener or connection has reported.
func hostPort(addr string) (host string, port int) {
	host, text, _ := net.SplitHostPort(addr)
	port, _ = strconv.Atoi(text)
	return host, port
}

func (d *Documents) routez([]byte) (any, error) {
	now, list := time.Now(), []route{}
	if c := d.o.Cluster.Routes(); c != nil {
		for i, n := range c.Nodes {
			host, port := hostPort(n.Addr)
			list = append(list, route{
				RID: i + 1, RemoteID: n.ID, Name: n.Name, Dialled: n.Dialled,
				IP: host, Port: port, Start: n.Since.UTC(), RTT: n.RTT.String(), Uptime: broker.FormatUptime(now.Sub(n.Since)),
				InMsgs: n.InMsgs, OutMsgs: n.OutMsgs, InBytes: n.InBytes, OutBytes: n.OutBytes, Subs: n.Subscriptions,
			})
		}
	}
	return &struct {
		ID     string    `json:"server_id"`
		Name   string    `json:"server_name"`
		Now    time.Time `json:"now"`
		Num    int       `json:"num_routes"`
		Routes []route   `json:"routes"`
	}{d.o.Broker.ID(), d.o.Broker.Name(), now.UTC(), len(list), list}, nil
}

// clusterVarz is the part of VARZ about the cluster.
type clusterVarz struct {
	Name string `json:"name,omitempty"`
	Host string `json:"addr,omitempty"`
	Port int    `json:"cluster_port,omitempty"`
}

// routeStats is the part of STATSZ about one other node.
type routeStats struct {
	RID      int              `json:"rid"`
	Name     string           `json:"name"`
	Sent     broker.DataStats `json:"sent"`
	Received broker.DataStats `json:"received"`
}

// addCluster adds the cluster's details.
func (v *varz) addCluster(c *admin.Cluster) {
	if c == nil {
		return
	}
	host, port := hostPort(c.Addr)
	v.Cluster = clusterVarz{c.Name, host, port}
	v.Routes, v.Remotes = len(c.Nodes), len(c.Nodes)
}

func (s *statsz) addCluster(c *admin.Cluster) {
	if c == nil {
		return
	}
	s.Servers += len(c.Nodes)
	for i, n := range c.Nodes {
		s.Routes = append(s.Routes, routeStats{
			i + 1, n.Name, broker.DataStats{Msgs: n.OutMsgs, Bytes: n.OutBytes}, broker.DataStats{Msgs: n.InMsgs, Bytes: n.InBytes},
		})
	}
}
