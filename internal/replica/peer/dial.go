package peer

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"time"
)

// Dial connects to a member, first at its address in Config.Moved if it has one. Errors:
// *OtherClusterError, *RemovedError, *WrongNodeError, ErrLegacy, that of Node.OnStale, and
// network errors.
func (n *Network) Dial(ctx context.Context, to Endpoint, kind Kind) (net.Conn, error) {
	if moved := n.cfg.Moved[Name(to.ID)]; moved != "" && moved != to.Address {
		if conn, err := n.dialAt(ctx, Endpoint{to.ID, moved}, kind); err == nil {
			return conn, nil
		}
	}
	return n.dialAt(ctx, to, kind)
}

// dialAt is Dial without Config.Moved.
func (n *Network) dialAt(ctx context.Context, to Endpoint, kind Kind) (net.Conn, error) {
	node := n.cfg.Node
	conn, answer, reply, err := n.handshake(ctx, to.Address, kind, Hello{ClusterID: node.ClusterID(), To: to.ID, Start: n.cfg.Start, Address: n.cfg.Address})
	if err != nil {
		return nil, err
	}
	switch {
	case answer == AnswerLegacy:
		if !node.AllowsLegacy() {
			err = ErrLegacy
		}
	case answer == answerStranger:
		err = &OtherClusterError{Endpoint{reply.NodeID, to.Address}, reply.ClusterID}
	case reply.NodeID != to.ID: // another node's verdict on this one does not count
		err = &WrongNodeError{to}
	case answer == AnswerMember:
		err = n.cfg.Starts.Record(to.ID, reply.Start)
	case answer == answerRemoved:
		err = &RemovedError{reply.Index}
	case answer == answerStale:
		err = node.OnStale(n.cfg.Start.Start, reply.Start.Start)
	default:
		err = fmt.Errorf("%s sent a handshake response that this build does not recognize", to.Address)
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// handshake connects to an address, sends a Hello from this node, and returns the answer.
func (n *Network) handshake(ctx context.Context, address string, kind Kind, h Hello) (_ net.Conn, answer byte, reply Reply, err error) {
	conn, err := n.cfg.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, 0, reply, err
	}
	defer func() {
		if err != nil {
			n.logCertificateError(conn, address, err)
			conn.Close()
		}
	}()
	deadline := time.Now().Add(handshakeTimeout)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	conn.SetDeadline(deadline)
	if n.cfg.TLS != nil {
		conn = n.clientTLS(conn, hostOf(address))
	}
	h.NodeID = n.cfg.Self
	if err := h.Send(conn, kind); err != nil {
		return nil, 0, reply, err
	}
	if err := binary.Read(conn, binary.BigEndian, &answer); err != nil {
		return nil, 0, reply, fmt.Errorf("%s did not respond to the peer handshake: %w", address, err)
	}
	if answer == AnswerLegacy {
		reply.NodeID = h.To
	} else if err := readMessage(conn, &reply); err != nil {
		return nil, 0, reply, err
	}
	if id := reply.NodeID; id != "" && answer != answerStranger {
		verified := n.verify(id, conn, address)
		if kind == KindIntroduce {
			verified = n.verifyIntroduction(id, conn, address, h.Address != "")
		}
		if !verified {
			return nil, 0, reply, fmt.Errorf("the node at %s claims to be %s, but %w", address, Name(id), errWrongName)
		}
	}
	return conn, answer, reply, nil
}

// Probe returns nil if a member accepts a handshake, and otherwise the error of Dial.
func (n *Network) Probe(to Endpoint, timeout time.Duration) error {
	return n.probe(n.Dial, to, timeout)
}

// IsAt reports whether a member accepts a handshake at exactly this address.
func (n *Network) IsAt(to Endpoint) bool { return n.probe(n.dialAt, to, time.Second) == nil }

func (n *Network) probe(dial func(context.Context, Endpoint, Kind) (net.Conn, error), to Endpoint, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(n.ctx, timeout)
	defer cancel()
	conn, err := dial(ctx, to, KindProbe)
	if err == nil {
		conn.Close()
	}
	return err
}

// Introduce asks which node is at an address.
func (n *Network) Introduce(address string, h Hello) (Reply, error) {
	ctx, cancel := context.WithTimeout(n.ctx, time.Second)
	defer cancel()
	conn, answer, reply, err := n.handshake(ctx, address, KindIntroduce, h)
	if err != nil {
		return reply, err
	}
	conn.Close()
	if answer != AnswerMember {
		return reply, ErrLegacy
	}
	return reply, nil
}

// IntroduceAll calls Introduce for each address in parallel, and returns the replies by
// address. Nodes that do not respond are omitted.
func (n *Network) IntroduceAll(addresses []string, h Hello) map[string]Reply {
	distinct := slices.Compact(slices.Sorted(slices.Values(addresses)))
	return Gather(distinct, func(address string) (string, Reply, error) {
		reply, err := n.Introduce(address, h)
		return address, reply, err
	})
}
