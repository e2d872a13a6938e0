# Finds resources that an interrupted run didn't record. Only meshkit/provision/cloud_provider.py uses this file.
# AWS chooses the IDs of some resources. A data source with the same address finds each of them.

data "aws_vpc" "this" {
  count = local.new_networks
  tags  = { Name = var.name }
}

data "aws_subnet" "this" {
  for_each = local.subnets
  tags     = { Name = "${var.name}-${each.key}" }
}

data "aws_internet_gateway" "this" {
  count = local.new_networks
  tags  = { Name = var.name }
}

data "aws_eip" "outbound" {
  count = local.new_networks
  tags  = { Name = var.name }
}

data "aws_nat_gateway" "this" {
  count = local.new_networks
  tags  = { Name = var.name }
  filter {
    name   = "state"
    values = ["pending", "available"]
  }
}

data "aws_route_table" "this" {
  for_each = local.tiers
  tags     = { Name = "${var.name}-${each.key}" }
}

data "aws_launch_template" "pool" {
  for_each = var.pools
  name     = "${var.name}-${each.key}"
}

import {
  for_each = local.tiers
  to       = aws_route.internet[each.key]
  id       = "${data.aws_route_table.this[each.key].id}_0.0.0.0/0"
}

import {
  for_each = local.subnets
  to       = aws_route_table_association.this[each.key]
  id       = "${data.aws_subnet.this[each.key].id}/${data.aws_route_table.this[each.value.tier].id}"
}

import {
  for_each = local.roles
  to       = aws_iam_role.this[each.key]
  id       = "${var.name}-${each.key}"
}

import {
  for_each = local.policies
  to       = aws_iam_role_policy_attachment.this[each.key]
  id       = "${var.name}-${each.value}/${local.arn}:iam::aws:policy/${each.key}"
}

import {
  to = aws_eks_cluster.this
  id = var.name
}

import {
  for_each = var.admins
  to       = aws_eks_access_entry.admin[each.key]
  id       = "${var.name}:${each.key}"
}

import {
  for_each = var.admins
  to       = aws_eks_access_policy_association.admin[each.key]
  id       = "${var.name}#${each.key}#${local.admin_policy}"
}

import {
  for_each = var.pools
  to       = aws_eks_node_group.pool[each.key]
  id       = "${var.name}:${each.key}"
}

import {
  for_each = local.node_addons
  to       = aws_eks_addon.node[each.key]
  id       = "${var.name}:${each.key}"
}

import {
  for_each = local.adopted_addons
  to       = aws_eks_addon.adopted[each.key]
  id       = "${var.name}:${each.key}"
}

import {
  to = aws_eks_addon.storage
  id = "${var.name}:aws-ebs-csi-driver"
}
