package helm

import (
	"net"
	"net/netip"

	"golang.org/x/net/dns/dnsmessage"

	h "rusd/tests/harness"
)

type endpointSlice struct {
	Metadata  metadata
	Endpoints []struct {
		Addresses  []netip.Addr
		Hostname   string
		Conditions struct{ Ready bool }
	}
}

// resolve treats every Service as headless, because nothing routes cluster IPs here. There are no reverse names.
func resolve(name string, all []endpointSlice) (addresses []netip.Addr) {
	for _, slice := range all {
		service := slice.Metadata.Labels["kubernetes.io/service-name"] + "." + slice.Metadata.Namespace + ".svc.cluster.local."
		for _, endpoint := range slice.Endpoints {
			if endpoint.Conditions.Ready && (name == service || name == endpoint.Hostname+"."+service) {
				addresses = append(addresses, endpoint.Addresses...)
			}
		}
	}
	return addresses
}

func startDNS() {
	endpoints := mirror[endpointSlice]("/apis/discovery.k8s.io/v1/endpointslices")
	socket := h.Must(net.ListenPacket("udp", nodeIP+":53"))
	go func() {
		for buffer := make([]byte, 1500); ; {
			size, from, err := socket.ReadFrom(buffer)
			must(err)
			var message dnsmessage.Message
			must(message.Unpack(buffer[:size]))
			question := message.Questions[0]
			message.Response, message.Authoritative, message.RCode = true, true, dnsmessage.RCodeNameError
			for _, address := range resolve(question.Name.String(), endpoints()) {
				message.RCode = dnsmessage.RCodeSuccess
				if question.Type == dnsmessage.TypeA {
					message.Answers = append(message.Answers, dnsmessage.Resource{
						Header: dnsmessage.ResourceHeader{Name: question.Name, Class: question.Class},
						Body:   &dnsmessage.AResource{A: address.As4()},
					})
				}
			}
			// The pod may be gone.
			_, _ = socket.WriteTo(h.Must(message.Pack()), from)
		}
	}()
}
