# Finds resources that an interrupted run didn't record. Only meshkit/provision/cloud_provider.py uses this file.

locals {
  group_id    = "${data.azurerm_subscription.account.id}/resourceGroups/${var.name}"
  network_id  = "${local.group_id}/providers/Microsoft.Network/virtualNetworks/${var.name}"
  cluster_id  = "${local.group_id}/providers/Microsoft.ContainerService/managedClusters/${var.name}"
  assignments = "providers/Microsoft.Authorization/roleAssignments"
}

import {
  to = azurerm_resource_group.this
  id = local.group_id
}

import {
  for_each = [for n in range(local.new_networks) : n]
  to       = azurerm_virtual_network.this[0]
  id       = local.network_id
}

import {
  for_each = [for n in range(local.new_networks) : n]
  to       = azurerm_subnet.nodes[0]
  id       = "${local.network_id}/subnets/nodes"
}

import {
  to = azurerm_public_ip.outbound
  id = "${local.group_id}/providers/Microsoft.Network/publicIPAddresses/${var.name}"
}

import {
  to = azurerm_user_assigned_identity.cluster
  id = "${local.group_id}/providers/Microsoft.ManagedIdentity/userAssignedIdentities/${var.name}"
}

import {
  for_each = local.network_scopes
  to       = azurerm_role_assignment.network[each.key]
  id       = "${coalesce(each.value, local.group_id)}/${local.assignments}/${uuidv5("url", "${var.name}/${each.key}")}"
}

import {
  to = azurerm_role_assignment.creator
  id = "${local.group_id}/${local.assignments}/${uuidv5("url", "${var.name}/creator")}"
}

import {
  for_each = var.admins
  to       = azurerm_role_assignment.admin[each.key]
  id       = "${local.cluster_id}/${local.assignments}/${uuidv5("url", "${var.name}/${each.key}")}"
}

import {
  to = azurerm_kubernetes_cluster.this
  id = local.cluster_id
}

import {
  for_each = local.extra_pools
  to       = azurerm_kubernetes_cluster_node_pool.pool[each.key]
  id       = "${local.cluster_id}/agentPools/${each.key}"
}
