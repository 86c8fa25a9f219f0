package harness

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// InitialCluster is the flag that lists these members, in this order.
func InitialCluster(members ...*Member) string {
	var entries []string
	for _, m := range members {
		entries = append(entries, m.Name+"="+m.PeerURL)
	}
	return "--initial-cluster=" + strings.Join(entries, ",")
}

// List reads the membership at this member, linearizably.
func (m *Member) List() (*pb.MemberListResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return pb.NewClusterClient(m.Conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
}

// AreTheVoters checks that these members serve as the voters of one cluster that has no other member. It updates their IDs.
func AreTheVoters(members ...*Member) error {
	var lists []*pb.MemberListResponse
	for _, m := range members {
		list, err := m.List()
		if err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
		m.ID, lists = list.Header.MemberId, append(lists, list)
	}
	for i, list := range lists {
		for _, m := range members {
			isVoter := slices.ContainsFunc(list.Members, func(listed *pb.Member) bool {
				return listed.ID == m.ID && listed.Name == m.Name && !listed.IsLearner && slices.Contains(listed.PeerURLs, m.PeerURL)
			})
			if !isVoter || len(list.Members) != len(members) || list.Header.ClusterId != lists[0].Header.ClusterId {
				return fmt.Errorf("%s (%d) should be one of %d voters, and %s has %v", m.Name, m.ID, len(members), members[i].Name, list)
			}
		}
	}
	return nil
}
