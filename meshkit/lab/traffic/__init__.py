"""Filter and balance the traffic of a lab cluster with nftables, as a cloud and its network plugin do."""
