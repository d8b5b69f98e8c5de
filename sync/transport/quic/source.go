package quic

import (
	"net"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
)

// send writes a packet that is no part of QUIC to the peer. A failure counts as a lost packet.
//
// It leaves from the address that the peer has dialed. A socket that listens on all addresses would
// choose by the route, and a NAT or a firewall drops a packet from any other address.
func (c *conn) send(p []byte) {
	sock, isUDP := c.socket.Conn.(*watchedUDP)
	local, _ := c.LocalAddr().(*net.UDPAddr)
	peer, _ := c.RemoteAddr().(*net.UDPAddr)
	if isUDP && local != nil && peer != nil && !local.IP.IsUnspecified() {
		source := (&ipv6.ControlMessage{Src: local.IP}).Marshal()
		if local.IP.To4() != nil {
			source = (&ipv4.ControlMessage{Src: local.IP}).Marshal()
		}
		if _, _, err := sock.UDPConn.WriteMsgUDP(p, source, peer); err == nil { // watchedUDP would hide the failure
			return
		}
	}
	_, _ = c.socket.WriteTo(p, c.RemoteAddr())
}
