# Finds resources that an interrupted run didn't record. Only meshkit/provision/cloud_provider.py uses this file.

locals {
  global_id   = "${local.project}/${var.name}"
  regional_id = "${local.project}/${var.region}/${var.name}"
}

import {
  for_each = [for n in range(local.new_networks) : n]
  to       = google_compute_network.this[0]
  id       = local.global_id
}

import {
  for_each = [for n in range(local.new_networks) : n]
  to       = google_compute_subnetwork.nodes[0]
  id       = local.regional_id
}

import {
  for_each = [for n in range(local.new_networks) : n]
  to       = google_compute_address.outbound[0]
  id       = local.regional_id
}

import {
  for_each = [for n in range(local.new_networks) : n]
  to       = google_compute_router.this[0]
  id       = local.regional_id
}

import {
  for_each = [for n in range(local.new_networks) : n]
  to       = google_compute_router_nat.this[0]
  id       = "${local.regional_id}/${var.name}"
}

import {
  to = google_compute_firewall.injector
  id = "${local.subnet.project}/${var.name}"
}

import {
  to = google_container_cluster.this
  id = local.regional_id
}

import {
  for_each = local.zonal_pools
  to       = google_container_node_pool.pool[each.key]
  id       = "${local.regional_id}/${each.key}"
}
