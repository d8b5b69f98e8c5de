package node

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Timeouts of the shutdown steps.
const (
	drainTimeout = 5 * time.Second
	linkTimeout  = 2 * time.Second
)

// Stop shuts the node down in the reverse order of Start. It hands over leaderships, stops
// acknowledging, closes the link, notifies waiting pull requests, flushes queued messages to clients
// and writes a final checkpoint.
func (n *Node) Stop() error {
	var errs []error
	began := time.Now()
	n.leaving.Store(&began)
	n.stopDeliverers()
	if n.cluster != nil && n.Config().Uplink != nil { // the next leader takes the link over, and needs its state
		_, err := n.stopLinks(n.takeUplink())
		errs = append(errs, err)
	}
	n.handOver(context.Background()) // hand over the Raft leaderships first, while the node can still answer clients and edges
	n.closeHTTP()                    // close HTTP before the components that it reports on
	n.lockForStop()
	n.stopBridges()
	n.holdWrites() // for good: clients can publish after the link has closed
	call(n.hooks.Stop)
	if n.Dispatchers != nil { // while the link can still send their last receipts
		n.Dispatchers.Close()
	}
	listener, uplink := n.listener.Swap(nil), n.uplink.Swap(nil)
	n.changing.Unlock()
	n.stopAcknowledging()
	closed, err := n.stopLinks(listener, uplink) // a site passes on what its edges have delivered last
	errs = append(errs, err)
	if n.operator != nil {
		n.operator.Close()
	}
	// Leave makes a nats-server's mirrors ask for new consumers. If those requests are lost, they wait 30 s.
	n.leafs.Close()
	if n.Engine != nil {
		n.Engine.Leave()
	}
	if m := n.monitor.Swap(nil); m != nil {
		m.Shutdown()
	}
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	if err := n.Broker.Shutdown(ctx); err != nil {
		n.Log.Warn("some clients did not read all their queued messages before the stop", "error", err)
	}
	n.drainMQTT()
	if n.clients != nil {
		n.clients.close()
	}
	for _, link := range closed {
		if link.Recount != nil {
			errs = append(errs, link.Recount())
		}
	}
	if n.cluster != nil {
		errs = append(errs, n.cluster.Close())
	}
	n.Names.Close()
	if n.Engine != nil {
		n.journal.flush()
		n.unstored.close()
		if err := n.Engine.Close(); err != nil {
			errs = append(errs, Exit(ExitStorage, fmt.Errorf("close store directory %s: %w", n.Config().JetStream.StoreDir, err)))
		}
	}
	if n.admin != nil {
		errs = append(errs, n.admin.Close())
	}
	removePID(n.Config().PIDFile)
	n.removePorts(n.Config().PortsDir)
	return n.ended(errors.Join(errs...))
}

// lockForStop waits for any configuration reload or plan from the hub that is being applied, because either
// may start a link. Reloads and plans that arrive later are refused.
func (n *Node) lockForStop() {
	defer time.AfterFunc(linkTimeout, n.abandonRelink).Stop()
	n.changing.Lock()
}

func (n *Node) takeUplink() *Link {
	n.lockForStop()
	defer n.changing.Unlock()
	return n.uplink.Swap(nil)
}

// cleanUpStart releases what a failed Start has opened.
func (n *Node) cleanUpStart() {
	if n.operator != nil {
		n.operator.Close()
	}
	for _, link := range present(n.listener.Swap(nil), n.uplink.Swap(nil)) {
		ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
		_ = link.Close(ctx) // ignore the error: Start reports the error that made it fail
		cancel()
	}
	if m := n.monitor.Swap(nil); m != nil {
		m.Close()
	}
	if n.leafs != nil {
		n.leafs.Close()
	}
	if n.Broker != nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = n.Broker.Shutdown(ctx)
	}
	if n.cluster != nil {
		_ = n.cluster.Close()
	}
	n.Names.Close()
	if n.Engine != nil {
		_ = n.Engine.Close()
	}
	n.closeHTTP()
	if n.admin != nil {
		_ = n.admin.Close()
	}
	removePID(n.Config().PIDFile)
}
