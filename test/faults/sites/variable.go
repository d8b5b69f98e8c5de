//go:build linux

package main

import (
	"fmt"
	"net/http"
	"strings"

	"petiole/test/faults/rig"
)

// joinByVariable gives all nodes the same PETIOLE_JOIN, as the Helm chart does. They must join once, and pass the
// chart's probe whether or not head office answers.
func joinByVariable(w *world) {
	w.StartOffice(w.programs.Hub)
	shop := w.NewHub("york", w.programs.Hub, 3)
	token, probes := w.Invite(shop), map[*rig.Node]string{}
	for _, n := range shop.Nodes {
		port, err := rig.FreePort()
		w.Must(err)
		n.Wrapper, n.More = []string{"env", "PETIOLE_JOIN=" + token + "\n"}, fmt.Sprintf("http: %q\n", rig.Addr(port))
		probes[n] = "http://" + rig.Addr(port) + "/healthz"
	}
	start := func(nodes ...*rig.Node) {
		w.Must(shop.Start(nodes...))
		for _, n := range shop.Nodes {
			w.Await(func() error { return w.probe(probes[n]) })
		}
	}

	w.Office.Nodes[0].Kill()
	w.Must(shop.StartHubs(""))
	trying := w.awaitLog(shop, "cannot join the hub yet")
	start()
	trying.Kill() // another node must go on
	start(trying)
	w.Must(w.Office.Start(w.Office.Nodes...))
	w.holder(shop)
	w.CreateSales(shop) // pods join before anyone can create it
	w.OpenTills(shop)
	w.Sell()
	w.AwaitRows()
	w.AwaitWell(shop)

	w.Office.Nodes[0].Kill()
	for _, n := range shop.Nodes {
		w.Must(n.Stop(rig.StopTimeout))
		start(n)
	}
	w.Must(w.Office.Start(w.Office.Nodes...))
	shop.Close()
	start(shop.Nodes...)
	emptied := w.holder(shop)
	w.destroy(emptied)
	start(emptied)
	w.Sell()
	w.finish(shop)

	joins := 0
	for _, n := range shop.Nodes {
		joins += strings.Count(n.Log(wholeLog), `"joined the hub"`)
	}
	if joins != 1 {
		w.Must(fmt.Errorf("the nodes have joined %d times", joins))
	}
}

const wholeLog = 1 << 30

// awaitLog returns the node that has logged a text.
func (w *world) awaitLog(shop *rig.Region, text string) (n *rig.Node) {
	w.Await(func() error {
		for _, n = range shop.Nodes {
			if strings.Contains(n.Log(wholeLog), text) {
				return nil
			}
		}
		return fmt.Errorf("no node has logged %q", text)
	})
	return n
}

func (w *world) probe(url string) error {
	request, err := http.NewRequestWithContext(w.Ctx, http.MethodGet, url, http.NoBody)
	w.Must(err)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s", url, response.Status)
	}
	return nil
}
